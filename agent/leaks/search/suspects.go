package search

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/sallyport/sallyport/agent/ctmark"
	"github.com/sallyport/sallyport/agent/leaks"
	"github.com/sallyport/sallyport/agent/sweep"
	"github.com/sallyport/sallyport/datapath/conntrack"
)

// A "suspect" is a conntrack entry that matches a route of its pod, but lacks the agent's ct mark.
//
// Each search for leaks needs all suspects, and dumps are slow. So the agent learns of new suspects from conntrack events, and
// looks up the known ones by their tuples. The sweep after an apply dumps the pods whose routes have changed. All selected pods are
// dumped only when a suspect may have been missed.

// mostSuspects limits the memory and the look-ups. With more suspects, each search dumps the entries of all selected pods.
const mostSuspects = 4096

// suspects keeps the suspects between searches. Only subscribe may be called while another method runs.
type suspects struct {
	detector         *leaks.Detector
	markOf           ctmark.Reader // returns the agent's ct mark of an entry, or 0
	eventsUnreliable func() bool   // whether other software's rules may suppress events or clear ct marks
	observers        []func(*conntrack.Entry)
	index            conntrack.Index // finds a pod's entries without a dump of the whole table
	hasPods          atomic.Bool     // the plan selects a pod

	mu         sync.Mutex // guards newEntries
	newEntries conntrack.SourceWatcher

	// watched has the suspects that the last search found, and those in unjudged. If it is incomplete, the next search dumps the
	// entries of all selected pods.
	watched  conntrack.Watchlist
	unjudged map[uint32]conntrack.Entry // the suspects that have been seen since the last search, by conntrack ID
	sample   map[conntrack.Tuple]bool   // some connections that have the agent's ct mark
}

func newSuspects(cfg Config, detector *leaks.Detector) *suspects {
	s := &suspects{
		detector: detector, markOf: cfg.MarkOf, eventsUnreliable: cfg.EventsHidden, observers: cfg.Observers,
		unjudged: map[uint32]conntrack.Entry{}, sample: map[conntrack.Tuple]bool{},
	}
	s.index = conntrack.Index{
		PodOf: cfg.PodOf, EventsSuppressed: cfg.EventsHidden,
		MayDelete: func(e *conntrack.Entry) bool { return cfg.MarkOf(e) != 0 },
		Idle:      func() bool { return !s.hasPods.Load() },
	}
	return s
}

// subscribe subscribes to the new entries of the pods.
func (s *suspects) subscribe(pods []netip.Addr) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hasPods.Store(len(pods) > 0)
	return s.newEntries.Follow(pods)
}

// isSuspect returns the test for a suspect, by the current plan.
func (s *suspects) isSuspect() func(*conntrack.Entry) bool {
	matches := s.detector.Suspects()
	return func(e *conntrack.Entry) bool { return e.Zone == 0 && s.markOf(e) == 0 && matches(connectionOf(e)) }
}

// remember keeps a suspect for the next search, even if its entry is gone by then.
func (s *suspects) remember(e *conntrack.Entry) {
	if len(s.unjudged) < mostSuspects {
		s.unjudged[e.ID()] = *e
		s.watched.Add(e.Original)
	} else {
		s.watched.SetIncomplete()
	}
}

// drain processes the pending conntrack events.
func (s *suspects) drain() {
	s.mu.Lock()
	defer s.mu.Unlock()
	isSuspect := s.isSuspect()
	complete := s.newEntries.Drain(func(e *conntrack.Entry) {
		if s.observe(e); isSuspect(e) {
			s.remember(e)
		}
	})
	if !complete || s.eventsUnreliable() {
		s.watched.SetIncomplete()
	}
}

// readBeforeRules remembers and returns the suspects in the conntrack table.
func (s *suspects) readBeforeRules() ([]conntrack.Entry, error) {
	isSuspect := s.isSuspect()
	_, err := conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool {
		if isSuspect(e) {
			s.remember(e)
		}
		return false
	})
	return slices.Collect(maps.Values(s.unjudged)), err
}

// read returns the suspects, in two lists. present has those that are in the conntrack table now. gone has those that no search
// has judged, and that have ended or moved to the VIP.
//
// To save a dump, read also works for package sweep, which deletes stale entries. It also reads the entries that sweepScope
// selects, and deletes those for which sweepScope.Stale returns true. It first checks whether they are suspects.
func (s *suspects) read(sweepScope sweep.Scope) (present, gone []conntrack.Entry, err error) {
	s.drain()
	found, isSuspect := map[uint32]conntrack.Entry{}, s.isSuspect()
	keepIfSuspect := func(e *conntrack.Entry) {
		if isSuspect(e) {
			found[e.ID()] = *e
		}
	}
	podsToDump := sweepScope.Pods
	mustDump, err := s.watched.Visit(func(e *conntrack.Entry) bool {
		keepIfSuspect(e)
		return false // the suspects are added again below, with those of the dump
	})
	if mustDump || err != nil {
		podsToDump = slices.Concat(podsToDump, s.detector.Selected())
	}
	// visit gets each dumped entry, and returns true to have Forget delete it. Other zones than 0 are not the agent's.
	visit := func(e *conntrack.Entry) bool {
		if e.Zone != 0 {
			return false
		}
		if s.observe(e); s.markOf(e) == 0 {
			s.detector.Saw(connectionOf(e))
		}
		keepIfSuspect(e)
		return sweepScope.Stale != nil && sweepScope.Stale(e)
	}
	if sweepScope.Callbacks { // pods may have inbound connections, which the index must find too
		s.index.ExpectCallbacks()
	}
	if sweepScope.Everything {
		_, err = conntrack.Filter{}.Forget(visit)
	} else {
		_, err = s.index.Forget(podsToDump, visit)
	}
	if err != nil {
		s.watched.SetIncomplete()
		return nil, nil, err
	}
	for id, e := range s.unjudged {
		if _, there := found[id]; !there {
			gone = append(gone, e)
		}
	}
	clear(s.unjudged)
	if len(found) > mostSuspects {
		s.watched.SetIncomplete()
	} else {
		for _, e := range found {
			s.watched.Add(e.Original)
		}
	}
	return slices.Collect(maps.Values(found)), gone, nil
}
