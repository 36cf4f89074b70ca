package recorder

import (
	"context"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/gateway/audit"
	"github.com/sallyport/sallyport/snat"
)

// A LostEvent is a record in the audit log which says that other records are missing. causeQueueFull is its Cause if the
// recorder's queue of conntrack events was full.
const causeQueueFull = "more connections than were written down in time"

// causeEventsOff is the Cause while the kernel reports no new connection.
const causeEventsOff = "net.netfilter.nf_conntrack_events was 0"

// compare lets the audit log catch up after conntrack events were dropped, or after a route has become audited. It compares the
// open connections that a.tracker knows with a dump of conntrack, and appends the missing records to out. A connection that began
// and ended while events were dropped cannot be recovered. compare only counts those, in a LostEvent.
func (a *Recorder) compare(ctx context.Context, out []audit.Record, drainBuffer *[]item) []audit.Record {
	// gap says why the comparison is needed:
	//   - droppedStarts: the queue has dropped this many events of new connections.
	//   - overrun: the kernel has dropped an unknown number of events, or with eventsOff has sent none.
	//   - newRoutes: a route has become audited.
	gap := a.queue.takeGaps()
	d := a.directory.Load() // the routes and pods that records refer to
	var present []audit.Observation
	_, err := conntrack.Filter{Zone: a.zone}.Dump(func(e *conntrack.Entry) bool {
		if e.Zone == a.zone && d.AuditsRoute(snat.RouteOf(e.Mark)) {
			s, _ := a.observation(&conntrack.Event{Entry: *e})
			s.Kind = audit.Present
			present = append(present, s)
		}
		return false // Dump need not collect the entry
	})
	if err != nil {
		a.log.Warn("cannot list conntrack entries, the audit log is incomplete for now", "error", err)
		a.queue.addGaps(gap) // for the next attempt
		return out
	}
	out, missing := a.tracker.Compare(out, present, gap.newRoutes, time.Now(), d)
	// missing are the tracked connections that the dump lacks. Before they get end records, process the events that are still
	// queued. Those may report the real ends, and may change the count of discovered connections below.
	if listener := a.listener(); listener != nil && listener.Flush(ctx) == nil {
		out = a.drain(out, drainBuffer)
		out = a.tracker.EndMissing(out, missing, time.Now(), d)
	}
	// Count the lost connections. A connection is "discovered" if the tracker learns of it without its start event, as from the
	// dump. If the queue has dropped 10 start events and 7 connections were discovered, then 3 are lost. tracker.Found is the
	// total of all discoveries, of which earlier comparisons have used up a.foundAccountedFor.
	discovered := a.tracker.Found() - a.foundAccountedFor
	if gap.overrun || gap.newRoutes { // the discoveries may be older connections, so none offsets a dropped start
		a.foundAccountedFor += discovered
	}
	if !gap.overrun && gap.droppedStarts == 0 {
		return out
	}
	r := audit.Record{Time: time.Now(), Event: audit.LostEvent, Gateway: a.cfg.Gateway, Cause: "the kernel told more than was read"}
	switch {
	case gap.eventsOff:
		r.Cause = causeEventsOff
	case gap.overrun: // the number of lost connections is unknown
	case gap.newRoutes: // unknown too, because the discoveries include older connections
		r.Cause = causeQueueFull
	default:
		// unseen counts the connections that began and ended without any record. If more were discovered than dropped, the
		// surplus was dropped after this comparison began, and is left for the next one.
		unseen := uint64(max(0, int64(gap.droppedStarts)-discovered))
		a.foundAccountedFor += int64(gap.droppedStarts - unseen)
		r.Lost, r.Cause = &unseen, causeQueueFull
		if unseen == 0 {
			return out
		}
		a.log.Warn("connections are missing from the audit log", "connections", unseen)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.gapRecords++
	if r.Lost != nil {
		a.lost += *r.Lost
	}
	return append(out, r)
}
