package replication

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/datapath/flows"
	"github.com/sallyport/sallyport/gateway/replication/stream"
)

// publisher forwards the kernel's conntrack events of one VIP to the standbys while this gateway holds it. It does so through a
// feed, which begins shortly after the gateway has got the VIP.
//
// A standby writes the holder's entries into its own conntrack table, so its kernel should report only the changes that this process
// requested. Any other event means one of two things:
//   - This gateway has just got the VIP, and the feed has not begun. The event is "early", and is published when the feed begins.
//   - The table has "diverged": it is no longer an exact copy of the last holder's.
type publisher struct {
	feed atomic.Pointer[stream.Feed] // sends to the standbys; nil unless this gateway holds the VIP

	// The current batch of events. Only the goroutine that reads the events uses these fields.
	changes   []flows.Change
	requested []bool // for each change, whether this process requested it

	mu       sync.Mutex // locked while the feed is replaced or added to
	early    []earlyBatch
	diverged bool // the table had a change that was never published
}

// earlyBatch has changes that the kernel reported while there was no feed.
type earlyBatch struct {
	at      time.Duration
	changes []flows.Change
}

// add appends a change to the current batch.
func (p *publisher) add(c flows.Change, requested bool) {
	p.changes, p.requested = append(p.changes, c), append(p.requested, requested)
}

// publish passes the current batch to the feed, or saves it as early if there is no feed. It never waits for a standby.
func (p *publisher) publish(now time.Duration) {
	if len(p.changes) == 0 {
		return
	}
	defer func() { p.changes, p.requested = p.changes[:0], p.requested[:0] }()
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.feed.Load(); f != nil {
		f.Add(p.changes...)
		return
	}
	var changes []flows.Change
	for i, c := range p.changes {
		if !p.requested[i] {
			changes = append(changes, c)
		}
	}
	if len(changes) > 0 {
		p.dropEarly(now - time.Second) // no gateway takes that long to begin its feed
		p.early = append(p.early, earlyBatch{now, changes})
	}
}

// inject publishes changes for which the kernel sends no event.
func (p *publisher) inject(changes []flows.Change) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.feed.Load(); f != nil && len(changes) > 0 {
		f.Add(changes...)
	}
}

// dropEarly drops the early batches from before a time. If there were any, the table has diverged.
func (p *publisher) dropEarly(before time.Duration) {
	n := 0
	for n < len(p.early) && p.early[n].at < before {
		n++
	}
	p.diverged = p.diverged || n > 0
	p.early = slices.Delete(p.early, 0, n)
}

// markLost records that the kernel has dropped events. On a holder, every standby then gets the whole table again.
func (p *publisher) markLost() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if f := p.feed.Load(); f != nil {
		f.Reset()
		return
	}
	p.diverged = true
}

// begin starts publishing, including the early events since electedAt, the time at which this gateway got the VIP. It calls
// newFeed to create the feed, passing whether the table had diverged before that time.
func (p *publisher) begin(electedAt time.Duration, newFeed func(diverged bool) *stream.Feed) *stream.Feed {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dropEarly(electedAt)
	f := newFeed(p.diverged)
	for _, e := range p.early {
		f.Add(e.changes...)
	}
	p.early, p.diverged = nil, false
	p.feed.Store(f)
	return f
}

// end stops publishing.
func (p *publisher) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.feed.Store(nil)
	p.early, p.diverged = nil, false
}

// hasDiverged reports whether this kernel's table had a change that came from no holder.
func (p *publisher) hasDiverged() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.diverged || len(p.early) > 0
}

// markSynced records that the table equals the holder's again.
func (p *publisher) markSynced() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.early, p.diverged = nil, false
}
