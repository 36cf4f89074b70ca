// Package search reads a node's conntrack entries for the detector of package leaks, and ends the connections that the detector
// reports. A leak is a connection of a selected pod that bypasses the VIP.
package search

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/agent/ctmark"
	"github.com/sallyport/sallyport/agent/leaks"
	"github.com/sallyport/sallyport/agent/sweep"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/bpf/cilium"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/host/check"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/internal/reconcile"
)

const (
	// searchEvery is the time between two searches. It is below the 30 seconds for which conntrack keeps an unanswered UDP
	// flow, so that a search sees every such flow.
	searchEvery = 20 * time.Second
	// drainEvery is how often the conntrack events are read. At this rate the selected pods can open about 50,000 connections a
	// second before events are lost.
	drainEvery = time.Second
	// abandonedAfter is how long a TCP connection may be idle and still count as open. Conntrack keeps the entry of a
	// connection whose ends have vanished for five days.
	abandonedAfter = time.Hour
	// unansweredFor is how long a non-TCP flow without conntrack's ASSURED bit counts as open after its last packet.
	unansweredFor = 5 * time.Second
	// unacknowledgedTimeout is the default timeout of an established entry while data is in flight.
	unacknowledgedTimeout = 5 * time.Minute
)

// Config of a Searcher.
type Config struct {
	leaks.Config
	Marks        tunnel.Marks
	MarkOf       ctmark.Reader                     // reads the agent's ct mark of an entry
	PodOf        func(*conntrack.Entry) netip.Addr // returns the pod's end of an entry
	EventsHidden func() bool                       // reports whether other software keeps conntrack events from showing leaks
	// Observers get each new entry of a selected pod, and each entry of conntrack zone 0 that a search reads.
	Observers []func(*conntrack.Entry)
	Catch     *cilium.Catcher // the BPF programs for Cilium; may be nil
	Log       *slog.Logger
}

// Searcher finds a node's leaks: the connections of selected pods that bypass the VIP.
type Searcher struct {
	*leaks.Detector
	marks tunnel.Marks
	catch *cilium.Catcher // may be nil
	log   *slog.Logger

	searchMu sync.Mutex
	suspects *suspects // collects the conntrack entries that may be leaks
	// keptRules means that the previous agent's rules were in place at the start. hasView is true from the first call of Expect.
	keptRules, hasView bool
	// RulesWereMissing is set if the agent's nftables rules may have been missing. The agent must then search when it next
	// applies them.
	RulesWereMissing atomic.Bool
}

// New returns a Searcher that knows no cluster state yet.
func New(cfg Config) *Searcher {
	detector := leaks.New(cfg.Config)
	return &Searcher{
		Detector: detector, suspects: newSuspects(cfg, detector), keptRules: !cfg.StartedWithoutRules,
		marks: cfg.Marks, catch: cfg.Catch, log: cfg.Log,
	}
}

// Expect records the view that is about to be applied, and subscribes to the new conntrack entries of its pods. It returns the
// connections that the view's rules must spare. Only the apply may call it.
func (l *Searcher) Expect(v leaks.View) steer.Grace {
	if readAll := l.Detector.Expect(v, time.Now()); readAll {
		l.suspects.watched.SetIncomplete()
	}
	if err := l.suspects.subscribe(v.Plan.PodAddrs()); err != nil {
		l.log.Warn("leak detection dumps the conntrack table, because it gets no events", "error", err)
	}
	if !l.hasView && len(v.Plan.Pods) > 0 {
		l.readBeforeRules()
	}
	l.hasView = l.hasView || v.Live || l.keptRules
	return l.Spared()
}

// readBeforeRules finds the leaks from before the agent's start. The new rules would end them, and leave nothing to report.
func (l *Searcher) readBeforeRules() {
	l.searchMu.Lock()
	defer l.searchMu.Unlock()
	found, err := l.suspects.readBeforeRules()
	if err != nil {
		l.log.Warn("cannot search for connections that bypass the VIP", "error", err)
	}
	if l.keptRules {
		l.Inherit(connectionsOf(found), sparedSites(), time.Now())
	}
}

// sparedSites returns the steer.Grace.OtherSites of the rules that are in the kernel.
func sparedSites() (addrs []netip.Addr) {
	for _, family := range inet.Families {
		set, _ := nft.Remembered(steer.TableName, family, steer.OtherSiteSet) // rules without such sites lack the set
		addrs = slices.AppendSeq(addrs, maps.Keys(set))
	}
	return addrs
}

// SetApplied records whether the rules are in the kernel. If they are not, no sweep may follow, so the next search dumps.
func (l *Searcher) SetApplied(applied bool) {
	if l.Detector.SetApplied(applied, time.Now()); !applied {
		l.suspects.watched.SetIncomplete()
	}
}

// Close ends the subscription to events.
func (l *Searcher) Close() { _ = l.suspects.subscribe(nil) }

// drain reads the pending conntrack events, and keeps their suspects for the next search.
func (l *Searcher) drain() {
	l.searchMu.Lock()
	defer l.searchMu.Unlock()
	l.suspects.drain()
}

// Search looks for leaks once, and ends those that the detector selects. The same pass over conntrack can also do a sweep, which
// deletes outdated entries: those for which alsoSweep.Stale returns true. The zero Scope deletes nothing.
func (l *Searcher) Search(alsoSweep sweep.Scope) error {
	l.searchMu.Lock()
	defer l.searchMu.Unlock()
	began := time.Now()
	if alsoSweep.Stale == nil { // new pods wait for a sweep, so it does no more than it must
		l.suspects.drain()
		l.suspects.checkSample()
	}
	// alreadyEnded has the connections that have begun and ended since the last search.
	entries, alreadyEnded, err := l.suspects.read(alsoSweep)
	if err != nil {
		return err
	}
	pastNetfilter, err := l.pastNetfilter()
	if err != nil {
		return err
	}
	suspects := connectionsOf(entries)
	for i := range alreadyEnded {
		suspects = append(suspects, connectionOf(&alreadyEnded[i]))
	}
	for _, b := range pastNetfilter {
		suspects = append(suspects, connectionPastNetfilter(b))
	}
	var local map[netip.Addr]bool
	if len(suspects) > 0 {
		if local, err = check.LocalAddrs(); err != nil {
			return err
		}
	}
	toEnd := l.Judge(suspects, func(addr netip.Addr) bool { return local[addr] }, began)
	for _, r := range l.NewReports() {
		l.log.Warn("a connection has bypassed the VIP",
			"pod", r.Namespace+"/"+r.Name, "route", r.Route, "destination", r.Destination, "source", r.Source)
	}
	entries = slices.DeleteFunc(entries, func(e conntrack.Entry) bool { return !toEnd[uint64(e.ID())] || movesByItself(&e) })
	// Open TCP connections get a reset, and the other entries are deleted.
	err = sweep.End(l.marks, entries, (*conntrack.Entry).Open, l.log)
	for _, b := range pastNetfilter {
		if err == nil && toEnd[b.Opened] { // the opening time is such a connection's ID
			err = l.catch.Divert(b) // sends its further packets through netfilter
		}
	}
	return err
}

// movesByItself reports whether the rules move a flow to the VIP with its entry, which must then stay. Without the entry, the
// partner's next datagram would create one in reverse, and the pod's packets would count as replies.
func movesByItself(e *conntrack.Entry) bool {
	return e.Original.Protocol != unix.IPPROTO_TCP && e.Reply.Dst == e.Original.Src
}

// pastNetfilter returns the suspect connections that Cilium routes past netfilter, and that conntrack may therefore lack.
func (l *Searcher) pastNetfilter() ([]cilium.Bypassing, error) {
	if l.catch == nil || !l.suspects.hasPods.Load() {
		return nil, nil
	}
	isSuspect := l.Suspects()
	return l.catch.Bypassing(func(b cilium.Bypassing) bool {
		c := connectionPastNetfilter(b)
		l.Saw(c)
		return isSuspect(c)
	})
}

// connectionPastNetfilter converts a connection that has no conntrack entry. Its ID is its opening time in nanoseconds, counted
// from the boot. After five seconds that exceeds 32 bits, so it cannot collide with a conntrack ID.
func connectionPastNetfilter(b cilium.Bypassing) leaks.Connection {
	return leaks.Connection{ID: b.Opened, Pod: b.Pod, Protocol: cluster.TCP, Dialled: b.To, To: b.To}
}

func connectionOf(e *conntrack.Entry) leaks.Connection {
	return leaks.Connection{
		ID: uint64(e.ID()), Pod: e.Original.Src, Protocol: cluster.Protocol(e.Original.Protocol), Source: e.Reply.Dst,
		Dialled: netip.AddrPortFrom(e.Original.Dst, e.Original.DstPort), To: netip.AddrPortFrom(e.Reply.Src, e.Reply.SrcPort),
		DNATed: e.Status&conntrack.DstNAT != 0, Answered: e.Status&conntrack.SeenReply != 0,
	}
}

// connectionsOf converts the entries, and finds out which of the connections are open.
func connectionsOf(entries []conntrack.Entry) (all []leaks.Connection) {
	if len(entries) == 0 {
		return nil
	}
	timeouts, err := conntrack.ReadTimeouts()
	for _, e := range entries {
		c := connectionOf(&e)
		var idle time.Duration
		if err == nil {
			// Each packet resets the entry's timeout, so the part that has run out is the idle time.
			idle = timeouts.Normal(e) - e.Timeout
		}
		if e.Original.Protocol == unix.IPPROTO_TCP {
			// An entry with data in flight has a short timeout, which must not be mistaken for a long idle time.
			c.Open = e.TCPState == conntrack.TCPEstablished && (idle < abandonedAfter || e.Timeout <= unacknowledgedTimeout)
		} else {
			c.Open = e.Status&conntrack.Assured != 0 || idle < unansweredFor
		}
		all = append(all, c)
	}
	return all
}

// Describe adds the leaks to a status.
func (l *Searcher) Describe(s *status.Status, _ cluster.Plan) {
	reports, total := l.Reports()
	s.WrongSourceConnections = total
	for _, r := range reports {
		s.Problems = append(s.Problems, r.Problem())
		s.WrongSources = append(s.WrongSources, status.WrongSource{
			Namespace: r.Namespace, Name: r.Name, Route: r.Route, Destination: r.Destination, Source: r.Source,
		})
	}
}

// ProblemsOf returns the leaks of the pods as problems. It leaves out those of earlier pods with the same names.
func (l *Searcher) ProblemsOf(pods []cluster.Pod) (problems []cluster.Problem) {
	reports, _ := l.Reports()
	for _, r := range reports {
		if slices.ContainsFunc(pods, func(p cluster.Pod) bool { return p.UID == r.UID }) {
			problems = append(problems, r.Problem())
		}
	}
	return problems
}

// KeepIndex maintains an index of conntrack entries by pod, so that searches need not walk the table. It runs until the context
// ends.
func (l *Searcher) KeepIndex(ctx context.Context) { l.suspects.index.Run(ctx) }

// Run searches on a timer, because a leak may have a cause that the agent never hears of. It calls changed when the
// reports have changed, or a grace period has ended.
func (l *Searcher) Run(ctx context.Context, changed func()) {
	ticks := 0
	reconcile.Every(ctx, drainEvery, func(context.Context) {
		graceIsOver := l.GraceIsOver(time.Now())
		if ticks++; ticks%int(searchEvery/drainEvery) != 0 && !graceIsOver {
			l.drain()
			return
		}
		before, _ := l.Reports()
		if err := l.Search(sweep.Scope{}); err != nil {
			l.log.Warn("cannot search for connections that bypass the VIP", "error", err)
		}
		after, _ := l.Reports()
		if graceIsOver || !slices.EqualFunc(before, after, func(a, b leaks.Report) bool { return a.Problem() == b.Problem() }) {
			changed()
		}
	})
}
