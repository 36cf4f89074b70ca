package flows

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// A newly elected holder may have missed changes that a standby got from the previous holder. This file compares how far each
// conntrack table has followed the replication, and merges such a standby's table into the holder's.

// Position says how much of the holders' replicated changes a conntrack table has received: everything from before the election
// term Term, and the batches of Term up to Seq.
type Position struct{ Term, Seq uint64 }

// After reports whether p is later than q, so that a table at p has changes that one at q lacks.
func (p Position) After(q Position) bool {
	return cmp.Or(cmp.Compare(p.Term, q.Term), cmp.Compare(p.Seq, q.Seq)) > 0
}

// Position returns the position of the holder's own table, which counts the pending changes as one batch.
func (l *Log) Position() Position {
	p := Position{Term: l.Term, Seq: l.next() - 1}
	if len(l.pending) > 0 {
		p.Seq++
	}
	return p
}

const (
	// adoptWindow is how long after an election a flow that is missing from a standby's table is taken to have ended.
	// Later, either table may have lost entries merely because they saw no packets.
	adoptWindow = 10 * time.Second
	// maxTouched is the most flows in Log.touched. Beyond that number, the Log stops tracking which flows had events.
	maxTouched = 1 << 16
)

// AdvanceTerm moves the log to a later election term, in which the same gateway is still the holder.
func (l *Log) AdvanceTerm(term uint64, now time.Duration) {
	if term <= l.Term {
		return
	}
	l.ownTerms = append(l.ownTerms, l.Term)
	// Forgetting a term costs at most one needless request for a standby's table.
	if n := len(l.ownTerms); n > 256 {
		l.ownTerms = slices.Clone(l.ownTerms[n-128:])
	}
	l.Term, l.termBegan, l.touched = term, now, newKeySet()
	l.forbidResume() // the batches are of the earlier term
}

// touch records that the kernel reported an event for k. For such a flow the holder's table is newer than any standby's.
// l.touched is nil once the Log has stopped tracking this.
func (l *Log) touch(now time.Duration, k Key) {
	if l.touched == nil {
		return
	}
	if l.ownDeletes[k] {
		delete(l.ownDeletes, k)
		return
	}
	l.touched.add(k)
	if len(l.touched.hashes) > maxTouched || now-l.termBegan > adoptWindow {
		l.touched = nil
	}
}

// IsBehind reports whether a standby's table has flows that the holder's lacks. That happens when the holder did not follow an
// earlier holder to the end, or never heard of it. l.Have is the position of the holder's table. If neither table has a
// position, as after a restart of all gateways, either may have more, so the holder counts as behind.
func (l *Log) IsBehind(standby Position, now time.Duration) bool {
	late := l.touched == nil || now-l.termBegan > adoptWindow
	switch {
	case standby == (Position{}):
		return l.Have == standby && len(l.ownTerms) == 0 && !late
	case standby.Term == l.Have.Term:
		// Long after the election, most of the missed flows have ended. The standby still lists them, so its table is of no use.
		return standby.Seq > l.Have.Seq && !late
	}
	// The standby has followed another holder, in a term of which this holder has received nothing.
	return standby.Term > l.Have.Term && standby.Term != l.Term && !slices.Contains(l.ownTerms, standby.Term)
}

// Adoption merges a standby's newer table into the holder's. It leaves alone the flows for which the holder's kernel
// has reported an event since the election.
type Adoption struct {
	log       *Log
	from      Position
	unmatched map[Key]Flow // the holder's flows that the standby has not listed so far
}

// Adopt begins an Adoption from a standby whose table is at the position from. table is the holder's, and all its events must
// have been passed to Add first. Otherwise a flow that began here would be mistaken for one that ended elsewhere.
func (l *Log) Adopt(from Position, table []Flow) *Adoption {
	l.forbidResume()
	l.ownDeletes = map[Key]bool{}
	a := &Adoption{log: l, from: from, unmatched: make(map[Key]Flow, len(table))}
	for _, f := range table {
		a.unmatched[f.Key] = f
	}
	return a
}

// Step takes the next message of the standby's snapshot and returns the changes to apply. done reports whether it was
// the last message.
func (a *Adoption) Step(now time.Duration, m Message) (changes []Change, done bool, err error) {
	switch m.Kind {
	case Snapshot:
		for _, c := range m.Changes {
			own, there := a.unmatched[c.Flow.Key]
			delete(a.unmatched, c.Flow.Key)
			switch {
			case a.log.touched.has(c.Flow.Key) || there && own.translatedAs(c.Flow): // the holder's is newer, or equal
			case there && a.log.touched != nil: // known to have had no event here, so the standby's NAT is the newer
				changes = append(changes, Change{Op: Replace, Flow: c.Flow})
				a.log.ownDeletes[c.Flow.Key] = true
			case !there:
				changes = append(changes, Change{Op: Put, Flow: c.Flow})
			}
		}
		return changes, false, nil
	case End: // the standby's table is complete, so the flows that it lacks have ended
		if a.log.touched != nil && now-a.log.termBegan <= adoptWindow {
			for k, f := range a.unmatched {
				if !a.log.touched.has(k) {
					changes = append(changes, Change{Op: Delete, Flow: f})
					a.log.ownDeletes[k] = true
				}
			}
			slices.SortFunc(changes, func(a, b Change) int { return a.Flow.Compare(b.Flow.Key) })
		}
		return changes, true, nil
	case Merge: // the standby's table may lack live flows, so nothing is deleted
		return nil, true, nil
	}
	return nil, false, fmt.Errorf("received a message of kind %d instead of the standby's table", m.Kind)
}

// Done ends the adoption. Call it once the holder's kernel has the changes and their events have been added.
func (a *Adoption) Done() {
	if a.from.After(a.log.Have) {
		a.log.Have = a.from
	}
	a.log.ownDeletes = nil
}
