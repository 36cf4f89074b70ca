//go:build linux

package view

import (
	"net/netip"
	"reflect"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/podstore"
)

// A gateway follows all pods of the cluster, but needs only those that concern it. This file keeps the others out of its view
// (the cached cluster state), so that their changes cause no apply. An apply is one pass that writes the view's rules and routes
// to the kernel.

// UseRoster makes the View keep all pods in the given compact store, its "roster". It then ignores changes of the pods that a
// gateway does not need. Snapshot and the saved view have only the pods of the last UpdatePods. Call UseRoster before Run.
func (v *View) UseRoster(pods *podstore.Store) {
	v.roster = pods
	if s, can := v.source.(interface{ KeepPodsIn(*podstore.Store) }); can {
		s.KeepPodsIn(pods)
		v.sourceFillsRoster = true
	}
}

// UpdatePods picks from the roster the pods that a gateway needs for the routes, namespaces and nodes of s. It makes them the
// view's pods, and returns them. It also picks the pods at claimedAddrs: the addresses of new pods that agents have reported
// ahead of the API server. It requires UseRoster.
func (v *View) UpdatePods(s cluster.Snapshot, claimedAddrs []netip.Addr) []cluster.Pod {
	pods := v.roster.UpdateView(s, claimedAddrs)
	v.mu.Lock()
	defer v.mu.Unlock()
	// Schedule a save to disk if the pods may have changed. Skip that while the view is still the one read from disk (!v.live).
	if v.live && (v.podsOutdated || len(pods) != len(v.snap.Pods)) {
		v.markDirty()
	}
	v.snap.Pods = pods
	v.podsOutdated = false
	return pods
}

// moveToRoster takes a Snapshot that the source has delivered. It moves the pods of s into the roster, and leaves the view's
// current pods in their place. It reports whether an apply is needed. The caller holds mu.
func (v *View) moveToRoster(s *cluster.Snapshot) bool {
	// If the source writes to the roster itself, s has no pods to compare, so each Snapshot counts as a change.
	changed := v.sourceFillsRoster || v.roster.ReplacePods(s.Pods)
	s.Pods = v.snap.Pods
	changed = changed || !v.live || !reflect.DeepEqual(*s, v.snap)
	v.podsOutdated = v.podsOutdated || changed
	return changed
}
