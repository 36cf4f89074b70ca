package conntrack

import (
	"errors"
	"maps"
	"net/netip"
	"slices"
	"time"
)

// An Index lists each pod's conntrack entries, so that Index.Forget can delete them without a "walk", a dump of the whole table.
// Conntrack events keep the lists complete, but events can go missing unnoticed. Other software may have just added a rule that
// suppresses them, or nf_conntrack_events may have been off for a moment. So a later walk confirms that Forget has missed no
// entry.

const (
	// confirmFactor limits those walks to 1% of a CPU: the pause after one is this many times its duration.
	confirmFactor = 100
	// distrustFor is how long the Index stays unused after it has lacked an entry.
	distrustFor = time.Hour
)

// confirm checks that the recent calls of Forget have missed no entry. x.unconfirmed has the pods of those calls. confirm walks
// the table for their entries. If the lists lack one, the Index is discarded for distrustFor.
//
// confirm also deletes a missed entry, if x.MayDelete allows that, because the entry may be left from the address's previous pod.
// If it is the present pod's after all, the connection's next packet creates it again.
func (x *Index) confirm() {
	x.mu.Lock()
	pods := x.unconfirmed
	// Do nothing before confirmAt, unless this is the last chance: a retired Index is about to drop its lists.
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
	// Bring the lists up to date from the events in the socket. Then give up if the lists cannot be complete: the Index was
	// dropped during the walk, the socket has lost events, or there are too many addresses to list. Those gaps are known
	// ones, so distrustFor does not apply.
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
		x.noBuildUntil = time.Now().Add(distrustFor)
	}
}
