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

// UseRoster makes the View keep all pods in the given compact store, its "roster", and ignore changes of the pods that a gateway
// does not need. Snapshot and the saved view then have only the pods that Pods returned last. Call UseRoster before Run.
func (v *View) UseRoster(pods *podstore.Store) {
	v.roster = pods
	if s, can := v.source.(interface{ KeepPodsIn(*podstore.Store) }); can {
		s.KeepPodsIn(pods)
		v.sourceFillsRoster = true
	}
}

// Pods returns the pods that a gateway needs for the routes, namespaces and nodes of s, and the pods at the extra addresses. They
// also become the view's pods. It requires UseRoster.
func (v *View) Pods(s cluster.Snapshot, extra []netip.Addr) []cluster.Pod {
	pods := v.roster.View(s, extra)
	v.mu.Lock()
	defer v.mu.Unlock()
	// Have the view saved if its pods may have changed. v.live is false while the view is still the one that was read from disk.
	if v.live && (v.podsOutdated || len(pods) != len(v.snap.Pods)) {
		v.markDirty()
	}
	v.snap.Pods = pods
	v.podsOutdated = false
	return pods
}

// moveToRoster moves the pods of a source's view into the roster, and reports whether the view needs an apply. The caller holds
// mu.
func (v *View) moveToRoster(s *cluster.Snapshot) bool {
	// If the source writes to the roster itself, s has no pods to compare, so each of its views counts as a change.
	changed := v.sourceFillsRoster || v.roster.ReplacePods(s.Pods)
	s.Pods = v.snap.Pods
	changed = changed || !v.live || !reflect.DeepEqual(*s, v.snap)
	v.podsOutdated = v.podsOutdated || changed
	return changed
}
