package recorder

import (
	"context"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/gateway/audit"
	"github.com/sallyport/sallyport/snat"
)

// causeQueueFull is the Cause of a LostEvent, the record that says that records are missing, if the queue was full.
const causeQueueFull = "more connections than were written down in time"

// compare reconciles the tracker's open connections with a dump of the conntrack table, after events were dropped or a route
// has become audited. It appends the resulting records to out. A connection that began and vanished while events were dropped
// has no record, and compare counts those in a LostEvent.
func (a *Recorder) compare(ctx context.Context, out []audit.Record, drainBuffer *[]item) []audit.Record {
	// gap says why the comparison is needed. The queue has dropped gap.droppedStarts events of new connections, the kernel has
	// dropped an unknown number of events (overrun), or a route has become audited (newRoutes).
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
		a.queue.addGaps(gap)
		return out
	}
	out, missing := a.tracker.Compare(out, present, gap.newRoutes, time.Now(), d)
	// missing are the tracked connections that the dump lacks. First process the events that are still queued: they may report
	// the ends of those connections, and they change tracker.Found.
	if listener := a.listener(); listener != nil && listener.Flush(ctx) == nil {
		out = a.drain(out, drainBuffer)
		out = a.tracker.EndMissing(out, missing, time.Now(), d)
	}
	// Count the lost connections. If the queue has dropped 10 beginnings and 7 connections were discovered without one, as in
	// the dump, then 3 are lost. tracker.Found is the total of such discoveries, and earlier comparisons have accounted for
	// a.foundAccountedFor of them.
	discovered := a.tracker.Found() - a.foundAccountedFor
	if gap.overrun || gap.newRoutes { // these discoveries may be older connections, so they make up for nothing
		a.foundAccountedFor += discovered
	}
	if !gap.overrun && gap.droppedStarts == 0 {
		return out
	}
	r := audit.Record{Time: time.Now(), Event: audit.LostEvent, Gateway: a.cfg.Gateway, Cause: "the kernel told more than was read"}
	switch {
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
