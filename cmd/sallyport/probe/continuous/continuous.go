// Package continuous measures what a failover does to a pod's TCP connections, for "sallyport probe --for".
//
// It keeps one connection to a "sallyport reflect" server busy, and opens new connections beside it. It can also keep a UDP
// flow. A server that does not run "sallyport reflect" is assumed to be a real partner, and gets only one connection without
// data: servers ban a source whose connections end before a login.
//
// A gap is the time by which a reply is overdue. A new connection is lost if its handshake needs a retransmission,
// which would otherwise hide the loss.
package continuous

import (
	"context"
	"fmt"
	"net/netip"
	"sync"
	"time"
)

const (
	// interval is the time between two new connections, and between two requests on the kept connection or the UDP flow.
	interval = 100 * time.Millisecond
	// minReportedGap is the shortest gap that is reported while it happens.
	minReportedGap = 500 * time.Millisecond
)

// Config configures a measurement.
type Config struct {
	To      string        // HOST:PORT
	For     time.Duration // how long to measure; a gap that is open at the end is followed until it closes, or exceeds MaxGap
	Expect  []netip.Addr  // the sources that the server may see; none: any
	MaxGap  time.Duration // a longer gap fails the measurement
	MaxLoss float64       // percent of new connections that may be lost, without the longest series of losses, which MaxGap judges
	UDP     bool          // also keep a UDP flow to the same port
	// OnEvent receives each event as it happens, with the time since the start.
	OnEvent func(at time.Duration, event string)
}

// Run watches until the time is over or the context ends. It returns an error only if c.UDP or c.Expect is set and the server
// does not report the source address. Other failures are in the Result.
func Run(ctx context.Context, c Config) (Result, error) {
	t := newTally(c, time.Now())
	first, err := connect(ctx, c.To, firstTimeout)
	if err != nil {
		return Result{Verdict: Fail, Failures: []string{"cannot connect: " + err.Error()}}, nil
	}
	// first.seen is the source address that the server has reported. Only a reflect server reports one.
	if c.UDP && !first.seen.IsValid() {
		return Result{}, fmt.Errorf(`--udp: %s did not say which address it saw: run "sallyport reflect" there`, c.To)
	}
	if len(c.Expect) > 0 && !first.seen.IsValid() {
		return Result{}, fmt.Errorf(`--expect: %s did not say which address it saw: run "sallyport reflect" there, or leave out --expect to check only that it accepts connections`, c.To)
	}
	if !first.seen.IsValid() {
		t.emit(time.Now(), "connected to %s once, and sent no data", c.To)
		return Result{Verdict: Pass, Unchecked: []string{`the source address, gaps, and whether established connections survive: the server does not run "sallyport reflect"`}}, nil
	}
	var clients sync.WaitGroup
	defer clients.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Only this goroutine may use the tally, t, so the clients send it their updates as functions.
	events := make(chan func())
	report := func(event func()) {
		select {
		case events <- event:
		case <-ctx.Done():
		}
	}

	kept, err := t.begin(ctx, first)
	if err != nil {
		return Result{Verdict: Fail, Failures: []string{"cannot open the connection to keep: " + err.Error()}}, nil
	}
	if kept != nil {
		clients.Go(func() {
			err := kept.run(ctx, func() { report(func() { t.recordReply(t.longLived, time.Now()) }) })
			if ctx.Err() == nil {
				report(func() { t.recordFailure(t.longLived, err, time.Now()) })
			}
		})
	}
	if c.UDP {
		t.udpFlow = &stream{name: "the UDP flow", interval: interval, lastReply: time.Now()}
		clients.Go(func() {
			err := keepFlow(ctx, c.To, func(seen netip.Addr) { report(func() { t.recordUDPReply(seen, time.Now()) }) })
			if ctx.Err() == nil {
				report(func() { t.recordFailure(t.udpFlow, err, time.Now()) })
			}
		})
	}
	tick := time.NewTicker(t.newConns.interval)
	defer tick.Stop()
	for !t.finished(time.Now()) {
		select {
		case <-ctx.Done():
			return t.result(time.Now()), nil
		case event := <-events:
			event()
		case <-tick.C:
			t.showGaps(time.Now())
			attempt := t.attempt()
			clients.Go(func() { // a lost SYN must not delay the next attempt
				a, _ := connect(ctx, c.To, attemptTimeout) // a failed attempt has seen no source
				if ctx.Err() == nil {
					report(func() { t.recordAttempt(attempt, a, time.Now()) })
				}
			})
		}
	}
	return t.result(time.Now()), nil
}

// begin starts the measurement, and opens the long-lived connection. It returns nil for that if the server is too old to keep a
// connection open.
func (t *tally) begin(ctx context.Context, first connectResult) (kept *keptConn, err error) {
	if kept, err = openKept(ctx, t.To); err != nil {
		return nil, err
	}
	now := time.Now()
	t.newConns = &stream{name: "new connections", interval: interval, lastReply: now, longestGap: first.took}
	if kept != nil {
		t.longLived = &stream{name: "the kept connection", interval: interval, lastReply: now, longestGap: kept.took}
		t.emit(now, "connected to %s, keeping one connection and opening 10 a second", t.To)
		t.countSource(kept.seen, now)
	} else {
		t.unchecked = []string{`whether established connections survive: the server closes them, so upgrade its "sallyport reflect"`}
		t.emit(now, "connected to %s, opening 10 connections a second", t.To)
	}
	t.countSource(first.seen, now)
	t.end = now.Add(t.For)
	return kept, nil
}
