package replication

import (
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/datapath/flows"
)

// A standby deletes and refuses flows by its own view (its cached cluster state), which may be older than the holder's. Say a pod
// is deleted, and a new pod gets its address. The holder knows the new pod first, so a standby takes that pod's flows for those
// of the deleted one. The holder does not send a flow twice.
//
// A flow that the holder has, and that a standby has deleted or refused, is therefore "disputed". Nearly all disputes end at once,
// because the holder gets the same view and deletes the flow too. For any other, the standby asks for a snapshot. It writes the
// snapshot's flows unless its tombstones still forbid them, and asks once more when they stop forbidding them.
const (
	// holderAgreesWithin is how long a dispute waits for the holder's deletion. A holder defers a sweep by up to a second.
	holderAgreesWithin = 2 * time.Second
	askAgainEvery      = 3 * time.Second // at most, because a snapshot costs the holder a conntrack dump
)

// disputes has the disputed flows of one VIP on a standby.
type disputes struct {
	mu            sync.Mutex
	byKey         map[flows.Key]dispute
	snapshotBegan time.Time
	askedAt       time.Time
	// yielded is true once a disputed flow has been written after all. The holder's view may have been the older one.
	yielded bool

	gap atomic.Uint64 // a flows.Gap; written under mu
}

type dispute struct {
	flow       flows.Flow
	began      time.Time
	renewed    time.Time // when the flow was last deleted or refused
	refused    bool      // the tombstones have forbidden a flow that the holder sent
	askedAgain bool      // a later snapshot had the flow too
}

// add records that this standby has deleted or refused a flow.
func (d *disputes) add(now time.Time, f flows.Flow, refused bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byKey == nil {
		d.byKey = map[flows.Key]dispute{}
	}
	e, known := d.byKey[f.Key]
	if !known {
		e.began = now
	}
	e.flow = f
	e.renewed = now
	e.refused = refused
	d.byKey[f.Key] = e
	d.gap.Store(max(d.gap.Load(), uint64(flows.YoungGap)))
}

// settle ends the flow's dispute, if it has one, because this standby carries out the holder's change.
func (d *disputes) settle(c *flows.Change) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, disputed := d.byKey[c.Flow.Key]; disputed {
		delete(d.byKey, c.Flow.Key)
		d.yielded = d.yielded || c.Op != flows.Delete
		if len(d.byKey) == 0 {
			d.gap.Store(uint64(flows.NoGap))
		}
	}
}

func (d *disputes) beginSnapshot(now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.snapshotBegan = now
}

// endSnapshot ends the disputes about flows that the snapshot lacked.
func (d *disputes) endSnapshot() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for key, e := range d.byKey {
		if e.renewed.Before(d.snapshotBegan) {
			delete(d.byKey, key)
		} else if e.refused {
			e.askedAgain = true
			d.byKey[key] = e
		}
	}
}

// review returns what this standby lacks, and records that in d.gap. forbidden reports whether the tombstones have a flow. review
// adds the disputed flows' pod addresses to pods, unless that is nil.
func (d *disputes) review(now time.Time, forbidden func(flows.Flow) bool, pods map[netip.Addr]bool) flows.Gap {
	d.mu.Lock()
	defer d.mu.Unlock()
	gap := flows.NoGap
	for _, e := range d.byKey {
		overdue := now.Sub(e.began) >= holderAgreesWithin
		switch {
		case e.refused && !forbidden(e.flow), overdue && !(e.refused && e.askedAgain):
			gap = flows.ClosingGap
		case overdue:
			gap = max(gap, flows.LastingGap)
		default:
			gap = max(gap, flows.YoungGap)
		}
		if pods != nil {
			pods[e.flow.Pod()] = true
		}
	}
	if len(d.byKey) == 0 {
		d.byKey = nil // frees the memory of a burst
	}
	d.gap.Store(uint64(gap))
	return gap
}

// mayAsk reports whether the last request for a snapshot is long enough ago. If so, it records a new one.
func (d *disputes) mayAsk(now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now.Sub(d.askedAt) < askAgainEvery {
		return false
	}
	d.askedAt = now
	return true
}

// undecided returns the disputed flows, as changes that would put them back.
func (d *disputes) undecided() (changes []flows.Change) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, e := range d.byKey {
		changes = append(changes, flows.Change{Op: flows.Put, Flow: e.flow})
	}
	return changes
}

// reset forgets all disputes when this gateway stops being a standby. It returns d.yielded.
func (d *disputes) reset() (yielded bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	yielded = d.yielded
	d.byKey = nil
	d.yielded = false
	d.gap.Store(uint64(flows.NoGap))
	return yielded
}
