package recorder

import (
	"net/netip"
	"sync"
	"time"

	"github.com/sallyport/sallyport/gateway/audit"
)

// item is one element of the queue: an observation, or a change in the state of a VIP.
type item struct {
	at     time.Time
	kind   itemKind
	seen   audit.Observation
	vip    netip.Addr
	holder string // the name of the VIP's holder, for kindHolder
}

// itemKind says what an item reports.
type itemKind uint8

const (
	kindObservation   itemKind = iota // a conntrack event, in item.seen
	kindHolder                        // the VIP has a holder
	kindTookOver                      // this gateway has taken a VIP from a holder that failed
	kindHolderUnknown                 // this gateway knows no holder
	kindSynced                        // replication has given this gateway all of the holder's connections
	kindUnsynced                      // this gateway may lack some of the holder's connections again
)

// queue buffers items for the goroutine that writes the audit log. Adding an item never waits for that goroutine.
type queue struct {
	limit int // the length at which observations are dropped; other items are few, and never dropped

	mu            sync.Mutex
	waiting       []item
	gaps          gaps
	unsyncedCount map[netip.Addr]int // how often each VIP has lost sync
}

// gaps are the reasons why the recorder may have missed connections. It then catches up by a "comparison" of the connections that
// it knows with a dump of the conntrack table.
type gaps struct {
	droppedStarts uint64 // how many observations of new connections were dropped since the last comparison
	dropped       bool   // an event was dropped, by this queue or by the kernel
	overrun       bool   // the kernel dropped events
	eventsOff     bool   // the kernel sent no events for new connections
	newRoutes     bool   // a route has become audited, and its existing connections must be looked up
}

func (g gaps) merge(o gaps) gaps {
	return gaps{
		g.droppedStarts + o.droppedStarts, g.dropped || o.dropped, g.overrun || o.overrun,
		g.eventsOff || o.eventsOff, g.newRoutes || o.newRoutes,
	}
}

// put appends an item, or drops an observation if the queue is full. The caller must have locked q.mu.
func (q *queue) put(t *item) {
	if len(q.waiting) < q.limit || t.kind != kindObservation {
		q.waiting = append(q.waiting, *t)
		return
	}
	q.gaps.dropped = true
	if t.seen.Kind == audit.Began {
		q.gaps.droppedStarts++
	}
}

// add is put for a caller that has not locked q.mu.
func (q *queue) add(t item) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.put(&t)
}

// prepareSynced returns a function that the caller can use later to add a kindSynced item. That function does nothing if
// addUnsynced has been called for the VIP in between.
func (q *queue) prepareSynced(vip netip.Addr) (addSynced func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	before := q.unsyncedCount[vip]
	return func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if q.unsyncedCount[vip] == before {
			q.put(&item{at: time.Now(), kind: kindSynced, vip: vip})
		}
	}
}

// addUnsynced adds a kindUnsynced item.
func (q *queue) addUnsynced(vip netip.Addr) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.unsyncedCount[vip]++
	q.put(&item{at: time.Now(), kind: kindUnsynced, vip: vip})
}

// addGaps records reasons for a comparison.
func (q *queue) addGaps(g gaps) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.gaps = q.gaps.merge(g)
}

// takeGaps returns the recorded gaps, and clears them.
func (q *queue) takeGaps() gaps {
	q.mu.Lock()
	defer q.mu.Unlock()
	g := q.gaps
	q.gaps = gaps{}
	return g
}

// incomplete reports whether the audit log may lack connections until the next comparison.
func (q *queue) incomplete() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.gaps.newRoutes || q.gaps.dropped
}

// take returns the waiting items, and reuses empty as the queue's buffer.
func (q *queue) take(empty []item) []item {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := q.waiting
	q.waiting = empty[:0]
	return all
}
