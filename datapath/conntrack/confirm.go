package conntrack

import (
	"errors"
	"maps"
	"net/netip"
	"slices"
	"time"
)

// An Index lists each pod's conntrack entries, so that Index.Forget can delete them without a "walk", a dump of the whole table.
// Conntrack events keep the lists complete. But events can go missing unnoticed: other software may have added a rule that
// suppresses them since Index.EventsSuppressed last looked, or nf_conntrack_events may have been off for a moment. So a later
// walk confirms that Forget has missed no entry.

const (
	// confirmFactor limits those walks to 1% of a CPU: the pause after one is this many times its duration.
	confirmFactor = 100
	// distrustFor is how long the Index stays unused after it has lacked an entry.
	distrustFor = time.Hour
)

// confirm checks that the recent calls of Forget have missed no entry. It walks the table for the entries of those calls' pods
// (x.unconfirmed), and compares them with the lists. If the lists lack one, the Index is discarded for distrustFor.
//
// A missed entry may belong to the previous pod with that address, so confirm deletes it if x.MayDelete allows that. If it
// belongs to the present pod, the connection's next packet creates it again.
func (x *Index) confirm() {
	x.mu.Lock()
	pods := x.unconfirmed
	// Wait until confirmAt, unless the Index is retired. It is then about to drop its lists, so this is the last chance.
	if len(pods) == 0 || !x.retired && time.Now().Before(x.confirmAt) {
		x.mu.Unlock()
		return
	}
	filter := x.filterFor(slices.Collect(maps.Keys(pods)))
	x.unconfirmed = nil
	x.mu.Unlock() // new pods must not wait for the walk

	began := time.Now()
	found := map[Tuple]netip.Addr{}
	_, err := filter.Dump(func(e *Entry) bool {
		if pod := x.PodOf(e); e.Zone == x.Zone && pods[pod] && len(found) < mostTuples {
			found[e.Original] = pod
		}
		return false
	})
	x.mu.Lock()
	defer x.mu.Unlock()
	x.confirmAt = time.Now().Add(confirmFactor * time.Since(began))
	// Add the waiting events to the lists. A comparison would prove nothing if the Index was dropped meanwhile, if the socket has
	// lost events, or if there are too many addresses to list. Then discard the lists, but without the pause of distrustFor.
	if x.listener == nil || x.listener.drain(x.add) != nil || x.tooManySources() {
		x.drop()
		return
	}
	// Keep in found only the entries that the lists lack.
	for pod := range pods {
		for _, t := range x.lists[pod] {
			delete(found, t)
		}
	}
	// A pod with too many entries has no list that could be checked.
	maps.DeleteFunc(found, func(_ Tuple, pod netip.Addr) bool { return x.needsWalk[pod] })
	// Look each remaining entry up again, because Forget may have deleted it meanwhile. One that still exists was missed.
	var missed bool
	var deletable []Entry
	err = errors.Join(err, lookUp(x.Zone, slices.Collect(maps.Keys(found)), func(e *Entry) {
		if missed = true; x.MayDelete == nil || x.MayDelete(e) {
			deletable = append(deletable, *e)
		}
	}))
	if errors.Join(err, deleteAll(deletable)) != nil || missed {
		x.drop()
		x.restUntil = time.Now().Add(distrustFor)
	}
}
