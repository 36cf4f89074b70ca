//go:build linux

package view

import (
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// AddOutside adds the gateways that run outside the cluster, as Nodes, to each cluster.Snapshot that the View returns. They are
// not saved to disk with the snapshot. A changed list therefore takes effect even if the process starts from the saved
// snapshot, because the API server is unreachable. Call AddOutside before any other method.
func (v *View) AddOutside(hosts cluster.Outside) { v.outside = hosts }

// joinedNodes are the source's Nodes together with the outside gateways, and the conflicts between the two.
type joinedNodes struct {
	nodes     []cluster.Node
	conflicts []cluster.Problem
}

// withOutside adds the outside gateways to s.Nodes. s.Nodes is the very same slice for as long as the nodes do not change, so
// that the caches which depend on it (cluster.Memo) can compare it cheaply. The caller holds mu.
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
