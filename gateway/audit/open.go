package audit

import "time"

// A connection's end record can come days after its start, and until then a search would deny the connection. So the Tracker
// also *lists* a connection that stays open, which means that it makes a start record. Short connections cost no second line.

const (
	// OpenFoundAfter is the age from which a search finds an open connection.
	OpenFoundAfter = time.Minute
	// ListEvery is how often ListOpen must be called.
	ListEvery = 5 * time.Second
	// listAfter is the age at which a connection is listed. It leaves ListEvery, and time for the write.
	listAfter = 45 * time.Second
	// listBatch bounds the memory for the records of a full conntrack table.
	listBatch = 1024
)

// ListOpen passes to write the start records of the connections that have been open for long, and that this gateway has not
// listed yet. With again, it repeats the listed ones too, for a file that must be complete without the older files.
func (b *Tracker) ListOpen(at time.Time, again bool, d *Directory, write func([]Record)) {
	b.findOwners(d)
	var out []Record
	for k, e := range b.tracked {
		switch {
		case e.written || !b.auditsEntry(&e, d):
		case e.state.held || e.state.successorUnknown:
			isFirstListingDue := !e.listed && e.began <= at.Add(-listAfter).UnixNano()
			if (e.listed && again) || isFirstListingDue {
				out = b.appendStart(out, k, &e, at, d)
				b.tracked[k] = e
			}
		case e.local || e.closed != 0: // its event was read after the VIP had left
			out = b.leave(out, k, e, at, d)
		}
		if len(out) >= listBatch {
			write(out)
			out = out[:0]
		}
	}
	write(out)
}

// leave appends the record of a connection whose VIP another gateway has taken.
//
// The successor does not know a connection that is not replicated, so that one ends here. Any other is listed, because the
// successor may have received it late, or may not know its pod.
func (b *Tracker) leave(out []Record, k Key, e entry, at time.Time, d *Directory) []Record {
	e.countersComplete = false // they miss the later packets
	switch {
	case e.written || !b.auditsEntry(&e, d):
	case e.local && e.closed == 0:
		out = b.appendEnd(out, &Observation{Key: k}, &e, at, d, Moved)
		e.written = true
		e.moved = true
	case !e.listed:
		out = b.appendStart(out, k, &e, at, d)
	}
	b.tracked[k] = e
	return out
}

// resume treats the connections that have ended as Moved as new ones, when their VIP returns. Their conntrack entries are still
// there, so their next packets cause no event.
func (b *Tracker) resume(state *vipState, at time.Time) {
	for k, e := range b.tracked {
		if e.state == state && e.moved {
			e.began = at.UnixNano()
			e.written, e.moved, e.listed = false, false, false
			b.tracked[k] = e
		}
	}
}

// appendStart appends a start record, and marks e as listed. The record has the time of the connection's start if that is known,
// and is never later than its end record.
func (b *Tracker) appendStart(out []Record, k Key, e *entry, at time.Time, d *Directory) []Record {
	r := Record{Event: StartEvent, Time: at}
	b.describe(&r, k, e, d)
	switch {
	case e.began != 0:
		r.Time = r.Start
	case e.closed != 0:
		r.Time = time.Unix(0, e.closed).UTC()
	}
	e.listed = true
	return append(out, r)
}
