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

// Of calls compute unless the inputs equal the last ones. It is cheap for slices that are shared with the last call, whose
// elements reflect.DeepEqual does not compare.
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
	nonPod   nonPodAddrs
	reserved reserved
	ranges   []netip.Prefix // of reserved
}

func (b *Builder) ownAddresses(nodes map[string]*Node, vips, known []netip.Addr, internal []netip.Prefix) ownAddresses {
	return b.addresses.Of(func() ownAddresses {
		all := reservedRanges(nodes, vips, known, internal)
		return ownAddresses{newNonPodAddrs(nodes, vips, known), all, all.prefixes()}
	}, nodes, vips, known, internal)
}
