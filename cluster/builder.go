package cluster

import (
	"net/netip"
	"reflect"
	"slices"
)

// Builder builds successive Plans, and caches the data derived from the nodes while they stay the same. The caller must not
// change a Snapshot that it has passed. The zero value is ready for use.
type Builder struct {
	nodes     Memo[nodeIndex]
	addresses Memo[ownAddresses]
}

// Memo keeps the last result of a function.
type Memo[T any] struct {
	inputs []any
	result T
}

// Of returns the result of compute, and calls it only if the inputs differ from those of the previous call. The comparison is
// cheap for a slice that is the very same as in that call, because reflect.DeepEqual then skips its elements.
func (m *Memo[T]) Of(compute func() T, inputs ...any) T {
	if !reflect.DeepEqual(inputs, m.inputs) {
		m.result = compute()
	}
	m.inputs = inputs
	return m.result
}

// nodeIndex is what Build derives from the nodes alone.
type nodeIndex struct {
	byName map[string]*Node
	addrs  []netip.Addr // sorted
	found  problems
}

func (b *Builder) nodesOf(all []Node, found *problems) (byName map[string]*Node, addrs []netip.Addr) {
	index := b.nodes.Of(func() (index nodeIndex) {
		index.byName = nodesOf(all, &index.found)
		for _, n := range index.byName {
			index.addrs = append(index.addrs, n.Addrs...)
		}
		index.addrs = slices.Clip(SortedAddrs(index.addrs))
		return index
	}, all)
	*found = append(*found, index.found...)
	return index.byName, index.addrs
}

// ownAddresses are the cluster's own addresses, such as those of nodes and VIPs, in the forms that Build needs.
type ownAddresses struct {
	nonPod   nonPodAddrs    // the addresses that cannot be a pod's
	reserved reserved       // the CIDRs that no route matches
	ranges   []netip.Prefix // reserved, as plain prefixes
}

// ownAddresses returns the cluster's own addresses, from the cache if possible. vips are those that routes ask for, and known
// those that the gateways are configured with. internal is Snapshot.InternalRanges.
func (b *Builder) ownAddresses(nodes map[string]*Node, vips, known []netip.Addr, internal []netip.Prefix) ownAddresses {
	return b.addresses.Of(func() ownAddresses {
		all := reservedRanges(nodes, vips, known, internal)
		return ownAddresses{newNonPodAddrs(nodes, vips, known), all, all.prefixes()}
	}, nodes, vips, known, internal)
}
