package conntrack

import (
	"errors"
	"maps"
	"net/netip"
	"slices"
	"time"
)

// Events can go missing without a sign: a rule that suppresses them may be newer than EventsSuppressed knows, and the sysctl may have been
// off for a moment. A walk therefore confirms afterwards what the index has answered.

const (
	// confirmFactor limits those walks to 1% of a CPU.
	confirmFactor = 100
	// distrustFor is how long there is no index after it has lacked an entry.
	distrustFor = time.Hour
)

// confirm looks for unlisted entries of the pods that Forget has looked up, and deletes those that are MayDelete. Such an entry
// may belong to the address's previous pod. If it belongs to the present one, its next packet is admitted again.
func (x *Index) confirm() {
	x.mu.Lock()
	pods := x.unconfirmed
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
	if x.listener == nil || x.listener.drain(x.add) != nil || x.tooManySources() { // the lists are incomplete for a known reason
		x.drop()
		return
	}
	for pod := range pods {
		for _, t := range x.lists[pod] {
			delete(found, t)
		}
	}
	maps.DeleteFunc(found, func(_ Tuple, pod netip.Addr) bool { return x.unlisted[pod] })
	var missed bool
	var ours []Entry
	err = errors.Join(err, lookUp(x.Zone, slices.Collect(maps.Keys(found)), func(e *Entry) { // Forget may have deleted it meanwhile
		if missed = true; x.MayDelete == nil || x.MayDelete(e) {
			ours = append(ours, *e)
		}
	}))
	if errors.Join(err, deleteAll(ours)) != nil || missed {
		x.drop()
		x.restUntil = time.Now().Add(distrustFor)
	}
}
