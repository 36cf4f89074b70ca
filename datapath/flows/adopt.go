package flows

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// A holder replicates its conntrack table to the standbys through a Log, which has numbered batches of changes. A newly elected
// holder may have missed batches that a standby got from the previous holder. This file compares how far each table has followed
// the replication, and merges such a standby's table into the holder's ("adopts" it).
//
// The standby's table is not newer for every flow. If the holder's kernel has reported an event for a flow since the election,
// the holder knows better. Log.touched is the set of those flows.

// Position says how much of the holders' replicated changes a conntrack table has received. {Term: 5, Seq: 120} means everything
// from before election term 5, and batches 1 to 120 of that term.
type Position struct{ Term, Seq uint64 }

// After reports whether p is later than q, so that a table at p has changes that one at q lacks.
func (p Position) After(q Position) bool {
	return cmp.Or(cmp.Compare(p.Term, q.Term), cmp.Compare(p.Seq, q.Seq)) > 0
}

// Position returns the position of the holder's own table. Changes that are in no batch yet (l.pending) count as one more batch.
func (l *Log) Position() Position {
	p := Position{Term: l.Term, Seq: l.next() - 1}
	if len(l.pending) > 0 {
		p.Seq++
	}
	return p
}

const (
	// adoptWindow limits how long after an election the holder deletes the flows that a newer standby's table lacks. Within the
	// window, such a flow has ended. Later, the standby's entry of a live flow may just have expired, as a standby sees no packets.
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
	// ownTerms are the earlier terms in which this gateway was the holder. Keep only the latest: forgetting one costs at most a
	// needless request for a standby's table.
	if n := len(l.ownTerms); n > 256 {
		l.ownTerms = slices.Clone(l.ownTerms[n-128:])
	}
	l.Term, l.termBegan, l.touched = term, now, newKeySet()
	l.forbidResume() // the batches are of the earlier term, so a standby that connects must start with a snapshot
}

// touch records in l.touched that the kernel has reported an event for k. It ignores the event of a deletion that an Adoption has
// caused (ownDeletes). After adoptWindow or maxTouched flows it stops tracking, and sets l.touched to nil.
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

// IsBehind reports whether the holder should adopt a standby's table, because that may have flows which the holder's lacks. This
// happens when the holder did not follow an earlier holder to the end, or never heard of it. l.Have is the position that the
// holder's table has reached under earlier holders.
func (l *Log) IsBehind(standby Position, now time.Duration) bool {
	tooLate := l.touched == nil || now-l.termBegan > adoptWindow
	switch {
	case standby == (Position{}):
		// If the holder has no position either, as after a restart of all gateways, either table may have more. The holder then
		// counts as behind, but only at the beginning of its first term.
		return l.Have == standby && len(l.ownTerms) == 0 && !tooLate
	case standby.Term == l.Have.Term:
		// Both have followed the same holder, so the batch numbers decide. But long after the election, the standby's table is of
		// no use: it still lists the missed flows, although most of them have ended.
		return standby.Seq > l.Have.Seq && !tooLate
	}
	// The terms differ. The holder is behind if the standby's is the later one, and another gateway was the holder in it.
	return standby.Term > l.Have.Term && standby.Term != l.Term && !slices.Contains(l.ownTerms, standby.Term)
}

// Adoption merges a standby's newer table into the holder's. It leaves alone the flows for which the holder's kernel
// has reported an event since the election.
type Adoption struct {
	log          *Log
	from         Position
	notYetListed map[Key]Flow // the holder's flows that the standby has not listed so far
}

// Adopt begins an Adoption from a standby whose table is at the position from. table is the holder's, and all its events must
// have been passed to Add first. Otherwise a flow that began here would be mistaken for one that ended elsewhere.
func (l *Log) Adopt(from Position, table []Flow) *Adoption {
	l.forbidResume() // Done may advance l.Have, but the kept batches continue from its old value
	l.ownDeletes = map[Key]bool{}
	a := &Adoption{log: l, from: from, notYetListed: make(map[Key]Flow, len(table))}
	for _, f := range table {
		a.notYetListed[f.Key] = f
	}
	return a
}

// Step takes the next message of the standby's snapshot and returns the changes to apply. done reports whether it was
// the last message.
func (a *Adoption) Step(now time.Duration, m Message) (changes []Change, done bool, err error) {
	switch m.Kind {
	case Snapshot:
		for _, c := range m.Changes {
			own, holderHasIt := a.notYetListed[c.Flow.Key]
			delete(a.notYetListed, c.Flow.Key)
			switch {
			case a.log.touched.has(c.Flow.Key) || holderHasIt && own.translatedAs(c.Flow): // the holder's is newer, or the same
			case holderHasIt && a.log.touched != nil: // the NAT differs, and the flow had no event here: the standby's is newer
				changes = append(changes, Change{Op: Replace, Flow: c.Flow})
				a.log.ownDeletes[c.Flow.Key] = true
			case !holderHasIt:
				changes = append(changes, Change{Op: Put, Flow: c.Flow})
			}
		}
		return changes, false, nil
	case End: // the standby's table is complete, so the flows that it lacks have ended
		if a.log.touched != nil && now-a.log.termBegan <= adoptWindow {
			for k, f := range a.notYetListed {
				if !a.log.touched.has(k) {
					changes = append(changes, Change{Op: Delete, Flow: f})
					a.log.ownDeletes[k] = true
				}
			}
			slices.SortFunc(changes, func(a, b Change) int { return a.Flow.Compare(b.Flow.Key) })
		}
		return changes, true, nil
	case Merge: // sent instead of End by a standby whose table may lack live flows, so nothing is deleted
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
