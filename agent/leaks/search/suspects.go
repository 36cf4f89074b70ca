package search

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/sallyport/sallyport/agent/ctmark"
	"github.com/sallyport/sallyport/agent/leaks"
	"github.com/sallyport/sallyport/agent/sweep"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
)

// A leak is a connection that should use a VIP, but bypasses it. A "suspect" is a conntrack entry that may be a leak: it matches
// a route of its pod, but lacks the agent's ct mark.
//
// Each search for leaks needs all suspects, and dumps are slow. So the agent learns of new suspects from conntrack events, and
// looks up the known ones by their tuples. It dumps a pod's entries only when the pod's destinations have changed, or when it may
// have missed a suspect.
//
// A leaks.Search is one search. It has the routes as they were at its start, and decides which connections they match.

const (
	// mostSuspects limits the memory and the look-ups. With more suspects, each search dumps the entries of all selected pods.
	mostSuspects = 4096
	// mostSampled limits the sample of marked connections. Other software may clear a connection's ct mark, and so make it a
	// suspect. Events about changed marks would show that, but cost five times as much as those about new entries. So checkMarks
	// polls a sample instead.
	mostSampled = 1024
)

// suspects keeps the suspects between searches. Only subscribe may be called while another method runs.
type suspects struct {
	markOf           ctmark.Reader // returns the agent's ct mark of an entry, or 0
	eventsUnreliable func() bool   // whether other software's rules may suppress events or clear ct marks
	observers        []func(*conntrack.Entry)
	index            conntrack.Index // finds a pod's entries without a dump of the whole table
	hasPods          atomic.Bool     // the plan selects a pod

	mu         sync.Mutex // guards newEntries
	newEntries conntrack.SourceWatcher

	fromLastSearch  map[uint32]conntrack.Entry // the suspects that the last search found, by conntrack ID
	sinceLastSearch map[uint32]conntrack.Entry // the suspects that events have reported since, by conntrack ID
	markedSample    map[conntrack.Tuple]bool   // some connections that have the agent's ct mark
	mustDumpAll     bool                       // the next search must dump the entries of all selected pods
}

func newSuspects(cfg Config) *suspects {
	s := &suspects{markOf: cfg.MarkOf, eventsUnreliable: cfg.EventsHidden, observers: cfg.Observers, sinceLastSearch: map[uint32]conntrack.Entry{}, markedSample: map[conntrack.Tuple]bool{}}
	s.index = conntrack.Index{
		PodOf: cfg.PodOf, EventsSuppressed: cfg.EventsHidden,
		MayDelete: func(e *conntrack.Entry) bool { return cfg.MarkOf(e) != 0 },
		Idle:      func() bool { return !s.hasPods.Load() },
	}
	return s
}

// subscribe subscribes to the new entries of the plan's pods.
func (s *suspects) subscribe(plan cluster.Plan) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hasPods.Store(len(plan.Pods) > 0)
	return s.newEntries.Follow(leaks.Selected(plan))
}

// drain processes the pending conntrack events. search returns the Search that decides whether an unmarked entry is a suspect.
// It is called only if there is such an entry.
func (s *suspects) drain(search func() *leaks.Search) {
	s.mu.Lock()
	defer s.mu.Unlock()
	complete := s.newEntries.Drain(func(e *conntrack.Entry) {
		s.observe(e)
		if s.markOf(e) == 0 && len(s.sinceLastSearch) < mostSuspects && search().MaySuspect(connectionOf(e)) {
			s.sinceLastSearch[e.ID()] = *e
		}
	})
	// A suspect may have been missed if events were lost or suppressed, or if there was no room for it.
	s.mustDumpAll = s.mustDumpAll || !complete || s.eventsUnreliable() || len(s.sinceLastSearch) == mostSuspects
}

// observe adds an entry to the sample if it is marked, and its connection has not ended. It shows every entry to the observers.
func (s *suspects) observe(e *conntrack.Entry) {
	if s.markOf(e) != 0 && !e.Over() && len(s.markedSample) < mostSampled {
		s.markedSample[e.Original] = true
	}
	for _, see := range s.observers {
		see(e)
	}
}

// checkMarks looks up the connections of markedSample. If other software has cleared the ct mark of one, the next search dumps.
func (s *suspects) checkMarks() {
	sample := slices.Collect(maps.Keys(s.markedSample))
	clear(s.markedSample)
	err := conntrack.LookUp(sample, func(e *conntrack.Entry) {
		if s.markOf(e) == 0 {
			s.mustDumpAll = true
		} else {
			s.observe(e)
		}
	})
	s.mustDumpAll = s.mustDumpAll || err != nil
}

// read returns the search's suspects, in two lists. present has those that are in the conntrack table now. gone has those that an
// event has reported since the last search, and that have disappeared again.
//
// To save a dump, read also works for package sweep, which deletes stale entries. It also reads the entries that sweepScope
// selects, and deletes those for which sweepScope.Stale returns true. It first checks whether they are suspects.
func (s *suspects) read(search *leaks.Search, sweepScope sweep.Scope) (present, gone []conntrack.Entry, err error) {
	s.drain(func() *leaks.Search { return search })
	found := map[uint32]conntrack.Entry{}
	keepIfSuspect := func(e *conntrack.Entry) {
		if s.markOf(e) == 0 && search.MaySuspect(connectionOf(e)) {
			found[e.ID()] = *e
		} else {
			delete(s.sinceLastSearch, e.ID())
		}
	}
	var tuples []conntrack.Tuple
	for _, e := range slices.AppendSeq(slices.Collect(maps.Values(s.fromLastSearch)), maps.Values(s.sinceLastSearch)) {
		tuples = append(tuples, e.Original)
	}
	// Look up the known suspects, and dump only the pods that have changed. If suspects may be missing, or the look-up fails,
	// dump all selected pods.
	podsToDump := search.PodsToScan()
	if s.mustDumpAll || conntrack.LookUp(tuples, keepIfSuspect) != nil {
		podsToDump = search.Selected()
	}
	// visit gets each dumped entry, and returns true to have Forget delete it. Other zones than 0 are not the agent's.
	visit := func(e *conntrack.Entry) bool {
		if e.Zone != 0 {
			return false
		}
		s.observe(e)
		keepIfSuspect(e)
		if s.markOf(e) == 0 && !e.Over() {
			search.RecordExisting(connectionOf(e)) // it may predate a hostname that the pod has just gained
		}
		return sweepScope.Stale != nil && sweepScope.Stale(e)
	}
	if sweepScope.Callbacks { // pods may have inbound connections, which the index must find too
		s.index.ExpectCallbacks()
	}
	if sweepScope.Everything {
		_, err = conntrack.Filter{}.Forget(visit)
	} else {
		_, err = s.index.Forget(slices.Concat(podsToDump, sweepScope.Pods), visit)
	}
	if err != nil {
		return nil, nil, err
	}
	for id, e := range s.sinceLastSearch {
		if _, there := found[id]; !there {
			gone = append(gone, e)
		}
	}
	clear(s.sinceLastSearch)
	s.fromLastSearch = found
	if s.mustDumpAll = len(found) > mostSuspects; s.mustDumpAll {
		s.fromLastSearch = nil
	}
	matchesNoRoute := func(e conntrack.Entry) bool { return !search.ShouldBeSteered(connectionOf(&e)) }
	return slices.DeleteFunc(slices.Collect(maps.Values(found)), matchesNoRoute), slices.DeleteFunc(gone, matchesNoRoute), nil
}
