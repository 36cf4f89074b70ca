package cluster

import (
	"net/netip"
	"reflect"
)

// Builder builds one Plan after the other, and keeps what follows from the nodes while they stay the same. The caller must
// not change a Snapshot that it has passed. The zero value is ready for use.
type Builder struct {
	nodes     memo[nodeIndex]
	addresses memo[ownAddresses]
}

// memo keeps the last result of a function.
type memo[T any] struct {
	inputs []any
	result T
}

// of is cheap for slices that are shared with the last call, whose elements reflect.DeepEqual does not compare.
func (m *memo[T]) of(compute func() T, inputs ...any) T {
	if !reflect.DeepEqual(inputs, m.inputs) {
		m.result = compute()
	}
	m.inputs = inputs
	return m.result
}

type nodeIndex struct {
	byName map[string]*Node
	found  problems
}

func (b *Builder) nodesOf(all []Node, found *problems) map[string]*Node {
	index := b.nodes.of(func() (index nodeIndex) {
		index.byName = nodesOf(all, &index.found)
		return index
	}, all)
	*found = append(*found, index.found...)
	return index.byName
}

type ownAddresses struct {
	nonPod   nonPodAddrs
	reserved reserved
}

func (b *Builder) ownAddresses(nodes map[string]*Node, vips, known []netip.Addr, internal []netip.Prefix) (nonPodAddrs, reserved) {
	own := b.addresses.of(func() ownAddresses {
		return ownAddresses{newNonPodAddrs(nodes, vips, known), reservedRanges(nodes, vips, known, internal)}
	}, nodes, vips, known, internal)
	return own.nonPod, own.reserved
}
