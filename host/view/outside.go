//go:build linux

package view

import (
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// AddOutside adds the outside gateways to each view that the View returns. They are never saved, so a changed list also
// takes effect at a start without the source. Call AddOutside first.
func (v *View) AddOutside(hosts cluster.Outside) { v.outside = hosts }

type joinedNodes struct {
	nodes     []cluster.Node
	conflicts []cluster.Problem
}

// withOutside returns the same slice of nodes while they stay the same, which keeps other Memos cheap. The caller holds mu.
func (v *View) withOutside(s cluster.Snapshot) cluster.Snapshot {
	if len(v.outside) == 0 {
		return s
	}
	joined := v.joined.Of(func() (j joinedNodes) {
		j.nodes, j.conflicts = v.outside.Join(s.Nodes)
		return j
	}, s.Nodes)
	s.Nodes = joined.nodes
	s.Problems = append(slices.Clip(s.Problems), joined.conflicts...)
	return s
}
