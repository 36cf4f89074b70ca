package audit

import (
	"cmp"
	"slices"
	"time"
)

// Conntrack events can be lost, so the Tracker also compares its connections with dumps of the conntrack table. This file has
// that comparison, and the records that the Tracker writes when the gateway stops. The methods append to out, and return it.

// Missing is a connection that the tracker has and a dump of the table did not list.
type Missing struct {
	key Key
	id  uint32
}

// Compare compares the tracker with present, a dump of the table, and starts to track the connections that it has missed.
//
// first is true for the first dump after a route has become audited, as at the gateway's start. A connection that is closed in
// that dump gets no record: it is older than the audit, or the gateway's previous run should have recorded it.
//
// Compare returns the connections that only the tracker has. It does not end them, because the kernel's events about their
// deletion may still be on their way; see EndMissing.
func (b *Tracker) Compare(out []Record, present []Observation, first bool, at time.Time, d *Directory) ([]Record, []Missing) {
	inDump := make(map[Key]bool, len(present))
	for i := range present {
		s := &present[i]
		if !b.audits(s, d) {
			continue
		}
		inDump[s.Key] = true
		e, known := b.tracked[s.Key]
		if known && e.id == s.ID {
			if missedAnswer := (e.local && !s.Local) || (s.Replied && !e.replied); missedAnswer {
				e.local, e.replied = e.local && s.Local, e.replied || s.Replied
				b.tracked[s.Key] = e
			}
			continue
		}
		// If the key is known but the conntrack ID differs, the tracker has missed the end of an earlier connection.
		if known {
			out = b.appendUnobserved(out, s.Key, e, at, d)
		}
		e = b.newEntry(s, d)
		b.found++
		// If TCP has closed the connection already (Over), it gets its end record now, with two exceptions. In the first dump it
		// gets none, and is only marked as written. If the kernel counts traffic (b.KernelCounts), the record waits for the
		// entry's deletion, which brings the counters.
		if s.Over {
			e.closed, e.reset, e.written, e.closedInFirstDump = at.UnixNano(), s.Reset, first, first
			if !b.KernelCounts && !e.written {
				e.written = true
				out = b.appendEnd(out, s, &e, at, d, "")
			}
		}
		b.tracked[s.Key] = e
	}
	var missing []Missing
	for k, e := range b.tracked {
		if !inDump[k] {
			missing = append(missing, Missing{k, e.id})
		}
	}
	return out, missing
}

// EndMissing appends end records for the missing connections that the tracker still has. Call it after all events from before the
// dump were seen.
func (b *Tracker) EndMissing(out []Record, missing []Missing, at time.Time, d *Directory) []Record {
	for _, m := range missing {
		e, known := b.tracked[m.key]
		// If this gateway has lost the VIP and does not know its new holder yet (successorUnknown), the connection stays.
		// Tracker.SetHolder later decides whether this gateway records its end.
		if known && e.id == m.id && !e.state.successorUnknown {
			delete(b.tracked, m.key)
			out = b.appendUnobserved(out, m.key, e, at, d)
		}
	}
	return out
}

// appendUnobserved appends the end record of a connection whose end the kernel's events did not show. It appends nothing if that
// record is written already. It also appends nothing if the connection was last seen open and another gateway has taken it over.
func (b *Tracker) appendUnobserved(out []Record, k Key, e entry, at time.Time, d *Directory) []Record {
	wasTakenOver := e.closed == 0 && !e.state.held && !e.local
	if e.written || wasTakenOver {
		return out
	}
	return b.appendEnd(out, &Observation{Key: k}, &e, at, d, Unobserved)
}

// Resign tells the log's readers that this log is incomplete from now on, because other gateways may hold the VIPs until this one
// starts again. For each VIP that is still held here, it appends a HolderEvent that names no holder. Call it after Stop.
func (b *Tracker) Resign(out []Record, at time.Time) []Record {
	for vip, p := range b.vips {
		if p.held {
			out = append(out, b.holderRecord(vip, "", at))
		}
	}
	return out
}

// Stop appends the records that would be lost with the tracker: those of closed connections, and of open ones that no other
// gateway has taken over.
func (b *Tracker) Stop(out []Record, at time.Time, d *Directory) []Record {
	for _, p := range b.vips {
		// If this gateway has lost the VIP but has learnt of no other holder, it now records the ends that it had put off.
		if p.successorUnknown {
			p.held, p.successorUnknown = true, false
			out = b.replayEnds(out, p, d)
		}
	}
	first := len(out)
	for k, e := range b.tracked {
		switch {
		case e.written:
		case e.closed != 0 || e.state.held:
			out = b.appendEnd(out, &Observation{Key: k}, &e, at, d, Stopped)
		case e.local:
			out = b.leave(out, k, e, at, d)
		}
	}
	slices.SortFunc(out[first:], func(x, y Record) int {
		return cmp.Or(x.Start.Compare(y.Start), x.Source.Compare(y.Source), cmp.Compare(x.SourcePort, y.SourcePort),
			x.Destination.Compare(y.Destination), cmp.Compare(x.DestinationPort, y.DestinationPort), cmp.Compare(x.Protocol, y.Protocol))
	})
	b.tracked = nil
	return out
}
