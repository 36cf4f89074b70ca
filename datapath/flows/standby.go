package flows

import (
	"errors"
	"fmt"
	"slices"
)

// Standby is the receiving end of the stream by which a holder replicates one VIP's connections. It turns the messages into
// changes to the local conntrack table.
//
// A stream normally opens with a snapshot of the holder's table: Begin, any number of Snapshot messages, and End. If the local
// table is already up to date, it opens with Resume instead. Numbered batches (Changes) follow, and a Beat is a keepalive.
//
// A message's Seq is a batch number. In Begin and Resume, it is that of the first batch to follow. In the holder's End, it is that
// of the first batch whose changes cannot be in the snapshot (see Exact).
type Standby struct {
	term                    uint64   // the highest known election term
	startPosition           Position // the last term and batch that the local table had before this stream
	startedExact            bool     // the table had nothing beyond that position
	phase                   phase
	nextBatch               uint64       // the number of the next batch
	firstBatchAfterSnapshot uint64       // the first batch of which the snapshot contains nothing yet
	unmatched               map[Key]Flow // local flows that the snapshot has not listed so far
}

type phase uint8

const (
	awaitingStart phase = iota // nothing received yet
	inSnapshot                 // receiving a snapshot
	inBatches                  // receiving batches
)

// ErrStale means that the stream's term is over: another gateway has held the VIP since.
var ErrStale = errors.New("the stream is of an earlier holder")

// NewStandby returns a Standby that accepts the holder of term or of a later one. startPosition and startedExact are the last
// Position and Exact of the previous Standby.
func NewStandby(term uint64, startPosition Position, startedExact bool) *Standby {
	return &Standby{term: term, startPosition: startPosition, startedExact: startedExact}
}

// Observe records a term that was learned outside the stream. Messages of older terms are then refused.
func (s *Standby) Observe(term uint64) { s.term = max(s.term, term) }

// Synced reports whether the local table has everything up to the last batch received.
func (s *Standby) Synced() bool { return s.phase == inBatches }

// Position returns the position up to which the local table has everything.
func (s *Standby) Position() Position {
	if s.phase != inBatches {
		return s.startPosition
	}
	return Position{Term: s.term, Seq: s.nextBatch - 1}
}

// Exact reports whether the local table has nothing beyond its Position. Only then may a later stream resume without a snapshot.
//
// The table is not exact right after a snapshot, because connections change while the holder reads its table. For example, Begin
// announces batch 7, and the reading lasts until batch 9. The snapshot may then already have changes of batches 7 to 9. So
// firstBatchAfterSnapshot is 10, and the table is exact once batch 9 has arrived.
func (s *Standby) Exact() bool {
	isStillExact := s.phase == awaitingStart && s.startedExact
	hasCaughtUp := s.phase == inBatches && s.nextBatch >= s.firstBatchAfterSnapshot
	return isStillExact || hasCaughtUp
}

// Answer returns the reply to m. Send it only after the changes of m are in the local table.
func (s *Standby) Answer(m Message) Message {
	switch m.Kind {
	case End:
		return m
	case Resume:
		return Message{Kind: End, Term: m.Term, Seq: m.Seq}
	case Changes:
		return Message{Kind: Ack, Term: s.term, Seq: s.nextBatch - 1}
	}
	return Message{Kind: Beat, Term: s.term} // a sign of life
}

// Step takes the next message of the stream and returns the changes to apply. It calls table to read the local table
// when a snapshot begins. After an error the caller must start a new stream.
func (s *Standby) Step(m Message, table func() ([]Flow, error)) ([]Change, error) {
	if m.Term < s.term {
		return nil, fmt.Errorf("term %d, and term %d is known: %w", m.Term, s.term, ErrStale)
	}
	s.term = m.Term
	switch {
	case m.Kind == Begin:
		own, err := table()
		if err != nil {
			return nil, err
		}
		s.phase, s.nextBatch, s.unmatched = inSnapshot, m.Seq, make(map[Key]Flow, len(own))
		for _, f := range own {
			s.unmatched[f.Key] = f
		}
		return nil, nil
	case m.Kind == Snapshot && s.phase == inSnapshot:
		return s.compare(m.Changes), nil
	case m.Kind == End && s.phase == inSnapshot:
		s.phase, s.firstBatchAfterSnapshot = inBatches, m.Seq
		return s.deleteUnmatched(), nil
	case m.Kind == Resume && s.phase == awaitingStart:
		s.phase, s.nextBatch = inBatches, m.Seq
		return nil, nil
	case m.Kind == Changes && s.phase == inBatches && m.Seq == s.nextBatch:
		s.nextBatch++
		return m.Changes, nil
	case m.Kind == Beat:
		return nil, nil
	case m.Kind == Changes && s.phase == inBatches:
		return nil, fmt.Errorf("received batch %d, expected %d", m.Seq, s.nextBatch)
	}
	return nil, fmt.Errorf("received a message of kind %d out of order", m.Kind)
}

// compare marks each flow of the snapshot as Put, or as Replace if the local entry has another NAT mapping. The local flows that
// the snapshot does not list stay in unmatched, for deleteUnmatched.
func (s *Standby) compare(flows []Change) []Change {
	for i, c := range flows {
		own, there := s.unmatched[c.Flow.Key]
		flows[i].Op = Put
		if there && !own.translatedAs(c.Flow) {
			flows[i].Op = Replace
		}
		delete(s.unmatched, c.Flow.Key)
	}
	return flows
}

// deleteUnmatched returns a Delete for each local flow that the snapshot did not list.
func (s *Standby) deleteUnmatched() []Change {
	ended := make([]Change, 0, len(s.unmatched))
	for _, f := range s.unmatched {
		ended = append(ended, Change{Op: Delete, Flow: f})
	}
	s.unmatched = nil
	slices.SortFunc(ended, func(a, b Change) int { return a.Flow.Compare(b.Flow.Key) })
	return ended
}
