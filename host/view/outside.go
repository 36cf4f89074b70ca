//go:build linux

package view

import (
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// AddOutside adds the gateways that run outside the cluster, as Nodes, to each view that the View returns. They are never
// saved, so a changed list also takes effect at a start without the source. Call AddOutside first.
func (v *View) AddOutside(hosts cluster.Outside) { v.outside = hosts }

// joinedNodes are the source's Nodes together with the outside gateways, and the conflicts between the two.
type joinedNodes struct {
	nodes     []cluster.Node
	conflicts []cluster.Problem
}

// withOutside adds the outside gateways to s.Nodes. It returns the same slice while the nodes stay the same, so that results
// cached in other cluster.Memos stay valid. The caller holds mu.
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
