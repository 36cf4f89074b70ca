package keepalive

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/sallyport/sallyport/agent/ctmark"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// maxRefreshed is the maximum number of tracked connections, to limit memory and conntrack lookups. With more, each pass dumps
// the table instead, unless the connections are all idle (conntrack.Lull).
const maxRefreshed = 32_768

// TimeoutRefresher keeps conntrack from expiring idle TCP connections early (see conntrack.Refresh). Conntrack uses a short
// timeout if it believes that data is unacknowledged or being retransmitted. It can believe that wrongly if it has missed packets
// on the fast path, or if the agent has made the pod send an extra ACK after a failover.
//
// The TimeoutRefresher learns of such connections in three ways:
//
//   - Callers register them with Add.
//   - The agent's first sweep passes its entries to Observe, which finds the connections that an earlier agent has left. A sweep
//     is the pass over conntrack that follows each update of the rules (package sweep).
//   - Package leaks/search samples conntrack entries, and passes them to Observe too. That finds the connections whose timeout
//     was shortened by repeated ACKs that the agent did not cause.
type TimeoutRefresher struct {
	// Packets, if not nil, returns a count of the VIPs' packets that have passed conntrack, and false if that is unknown.
	Packets func() (uint64, bool)

	mask           uint32        // the ct mark bits that hold a VIP's mark
	markOf         ctmark.Reader // returns 0 for a connection that does not go through a VIP
	log            *slog.Logger
	firstSweepDone chan struct{} // closed after the first sweep

	watched conntrack.Watchlist // the connections that the next pass refreshes

	mu    sync.Mutex
	marks []uint32       // the VIPs' ct marks; nil before the first sweep
	lull  conntrack.Lull // since the last dump
}

// NewTimeoutRefresher returns a TimeoutRefresher for the connections with the marks in the mask.
func NewTimeoutRefresher(mask uint32, markOf ctmark.Reader, log *slog.Logger) *TimeoutRefresher {
	return &TimeoutRefresher{
		mask: mask, markOf: markOf, log: log, firstSweepDone: make(chan struct{}),
		watched: conntrack.Watchlist{Limit: maxRefreshed},
	}
}

// Follow records the marks of the VIPs. Call it after each sweep. The first call lets Run begin.
func (t *TimeoutRefresher) Follow(policyRoutes []tunnel.PolicyRoute) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.marks == nil {
		close(t.firstSweepDone)
	}
	t.marks = make([]uint32, len(policyRoutes))
	for i, policyRoute := range policyRoutes {
		t.marks[i] = policyRoute.Mark
	}
}

// Add has a connection refreshed for as long as it is established. The tuple may be that of either direction.
func (t *TimeoutRefresher) Add(tuple conntrack.Tuple) { t.watched.Add(tuple) }

// Observe adds the entry's connection to the next pass if the entry may expire early.
func (t *TimeoutRefresher) Observe(e *conntrack.Entry) {
	if t.markOf(e) != 0 && e.MayExpireEarly() {
		t.Add(e.Original)
	}
}

// Run refreshes the entries from the first sweep on, until the context ends.
func (t *TimeoutRefresher) Run(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-t.firstSweepDone:
	}
	for ctx.Err() == nil {
		reconcile.Pause(ctx, t.RefreshOnce(false))
	}
}

// RefreshOnce makes one pass over the entries, and returns the time until the next. beforeExit says that the agent is about to
// stop. It may then stay away for longer than the short timeouts last, so the entries of busy connections are prolonged too.
func (t *TimeoutRefresher) RefreshOnce(beforeExit bool) time.Duration {
	next := time.Minute
	timeouts, err := conntrack.ReadTimeouts()
	if err == nil {
		next = timeouts.RefreshEvery()
		err = t.refresh(timeouts, beforeExit)
	}
	if err != nil {
		t.log.Warn("idle connections may expire early", "error", err)
		t.watched.SetIncomplete()
	}
	return next
}

func (t *TimeoutRefresher) refresh(timeouts conntrack.Timeouts, beforeExit bool) error {
	var packets uint64
	counted := false
	if t.Packets != nil {
		packets, counted = t.Packets()
	}
	t.mu.Lock()
	if t.watched.Incomplete() && counted && t.lull.Lasts(packets) {
		t.mu.Unlock()
		return nil
	}
	t.lull = conntrack.Lull{}
	refresh := conntrack.Refresh{Timeouts: timeouts, Mask: t.mask, Marks: t.marks, BeforeExit: beforeExit}
	t.mu.Unlock()
	mustDump, err := t.watched.Visit(func(e *conntrack.Entry) bool {
		refresh.See(e)
		return e.TCPState == conntrack.TCPEstablished
	})
	if !mustDump {
		return errors.Join(err, refresh.Finish())
	}
	lull := timeouts.BeginLull(packets)
	_, err = conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool {
		if e.TCPState == conntrack.TCPEstablished && t.markOf(e) != 0 {
			refresh.See(e)
			lull.See(e)
			t.Observe(e)
		}
		return false
	})
	if err = errors.Join(err, refresh.Finish()); err == nil && counted {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.lull = lull
	}
	return err
}
