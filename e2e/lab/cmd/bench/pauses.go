package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/witness"
	"github.com/sallyport/sallyport/election"
)

const (
	shortPause = 150 * time.Millisecond
	longPause  = 1500 * time.Millisecond
	// repeats is how often each pause is measured, after the first of its length.
	repeats = 3
	// In the overload, each gateway competes with this many busy loops.
	overloadLoops = 50
	overloadLasts = 20 * time.Second
)

// pausedPeers are the columns of the section pauses.
var pausedPeers = []peer{
	{name: "default", title: "sallyport", side: func() side { return &ours{} }},
	{name: "realtime", title: "sallyport, real time", side: func() side { return &ours{} }, args: []string{"--priority", "realtime"}},
	{name: "keepalived-1s", title: "keepalived 1 s, conntrackd", side: func() side { return &vrrp{advert: "1", replicate: true} }},
}

// pauseParts are the groups of its rows, for --only.
var pauseParts = []string{"pause", "overload", "memory", "crash"}

// pauseRun is one contender's lab, and its column of the table.
type pauseRun struct {
	peer   peer
	w      *world
	side   side
	titles []string
	cells  []string
	// lostAgain counts the datagrams that the adaptive lease promises to deliver.
	lostAgain int
	// sent has the datagrams of the latest row.
	sent lab.Timeline
}

// pauses counts the datagrams that are lost while healthy gateways are paused, overloaded or short of memory.
func (b *bench) pauses(ctx context.Context) (string, error) {
	var names []string
	for _, p := range pausedPeers {
		names = append(names, p.name)
	}
	if err := b.among("pauses", names, pauseParts); err != nil {
		return "", err
	}
	rows := [][]string{{"datagrams lost"}}
	for _, p := range pausedPeers {
		if !b.wantsOf(p.name, names) || !p.here() {
			continue
		}
		r := pauseRun{peer: p}
		if err := r.measure(ctx, b); err != nil {
			return "", fmt.Errorf("%s: %w", p.name, err)
		}
		rows[0] = append(rows[0], p.title)
		for i, title := range r.titles {
			if len(rows) == i+1 {
				rows = append(rows, []string{title})
			}
			rows[i+1] = append(rows[i+1], r.cells[i])
		}
		if p.isOurs() && b.wantsOf("pause", pauseParts) {
			verdict(p.name+", datagrams lost after the first pause of a length", float64(r.lostAgain), 0, r.lostAgain == 0, "%.0f")
		}
	}
	return table(rows), nil
}

func (r *pauseRun) measure(ctx context.Context, b *bench) error {
	for _, part := range []struct {
		name string
		run  func(context.Context) error
	}{{"pause", r.recurring}, {"pause", r.withoutSpare}, {"overload", r.overload}, {"memory", r.starved}} {
		if !b.wantsOf(part.name, pauseParts) {
			continue
		}
		if err := r.inLab(ctx, b, part.name == "memory", part.run); err != nil {
			return err
		}
	}
	if !b.wantsOf("crash", pauseParts) {
		return nil
	}
	return r.crashes(ctx, b)
}

// inLab runs a part in a new lab, so that the lease has learnt nothing from the part before.
func (r *pauseRun) inLab(ctx context.Context, b *bench, starvable bool, part func(context.Context) error) error {
	r.peer.starvable = starvable
	return b.inLabOf(r.peer, func(w *world, s side) error {
		r.w = w
		r.side = s
		if err := r.hasItsSettings(); err != nil {
			return err
		}
		return part(ctx)
	})
}

// hasItsSettings returns an error if the machine denies a gateway what its column's title says.
func (r *pauseRun) hasItsSettings() error {
	if !r.peer.isOurs() {
		return nil
	}
	s, err := r.w.status(lab.Gateway, 1)
	if err == nil && (s.PriorityRefused || s.NotLocked != "") {
		return fmt.Errorf("the gateway lacks its priority or its lock: priority %q, notLocked %q", s.Priority, s.NotLocked)
	}
	return err
}

func (r *pauseRun) record(title, cell string) {
	progress("pauses: %s: %s: %s", r.peer.name, title, cell)
	r.titles, r.cells = append(r.titles, title), append(r.cells, cell)
}

// lostIn records and returns the number of datagrams that are lost during the fault.
func (r *pauseRun) lostIn(title string, fault func() error) (int, error) {
	echo, err := r.w.echo(pod(4))
	if err != nil {
		return 0, err
	}
	err = fault()
	sent := echo.Stop()
	r.record(title, fmt.Sprintf("%d of %d", sent.Lost(), len(sent.Exchanges)))
	r.sent = sent
	return sent.Lost(), err
}

// pause stops the nodes' processes for a time, and lets the traffic recover.
func (r *pauseRun) pause(ctx context.Context, length time.Duration, nodes ...int) (err error) {
	for _, j := range nodes {
		err = errors.Join(err, r.side.pause(j))
	}
	err = errors.Join(err, wait(ctx, length))
	for _, j := range nodes {
		err = errors.Join(err, r.side.resume(j))
	}
	return errors.Join(err, wait(ctx, 500*time.Millisecond+rand.N(200*time.Millisecond)))
}

func (r *pauseRun) recurring(ctx context.Context) error {
	all := r.w.Options.GatewayNodes
	victims := []struct {
		title string
		nodes func(holder int) []int
	}{
		{"both standbys", func(holder int) []int { return others(all, holder) }},
		{"the holder", func(holder int) []int { return []int{holder} }},
		{"all gateways", func(int) []int { return all }},
	}
	for _, length := range []time.Duration{shortPause, longPause} {
		pause := func(times int, nodes func(int) []int) error {
			for range times {
				holder, err := r.side.holder()
				if err != nil {
					return err
				}
				if err := errors.Join(r.pause(ctx, length, nodes(holder)...), r.side.whole()); err != nil {
					return err
				}
			}
			return nil
		}
		if _, err := r.lostIn(fmt.Sprintf("first pause of %v, %s", length, victims[0].title), func() error { return pause(1, victims[0].nodes) }); err != nil {
			return err
		}
		for _, v := range victims {
			lost, err := r.lostIn(fmt.Sprintf("%d more, %s", repeats, v.title), func() error { return pause(repeats, v.nodes) })
			if r.lostAgain += lost; err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *pauseRun) withoutSpare(ctx context.Context) error {
	holder, err := r.side.holder()
	if err != nil {
		return err
	}
	standbys := others(r.w.Options.GatewayNodes, holder)
	if err := errors.Join(r.side.kill(standbys[0]), wait(ctx, time.Second)); err != nil {
		return err
	}
	lost, err := r.lostIn(fmt.Sprintf("one standby is down, the other pauses for %v", longPause), func() error { return r.pause(ctx, longPause, standbys[1]) })
	r.lostAgain += lost
	return err
}

// overload gives each gateway the chart's CPU request, and the rest of a node to one pod with busy loops.
func (r *pauseRun) overload(ctx context.Context) (err error) {
	_, sallyport := r.side.(*ours)
	request, err := gatewaysRequest()
	if err != nil {
		return err
	}
	pods, err := newCPURequests(r.w.Options.Prefix)
	defer func() { err = errors.Join(err, pods.remove()) }()
	if err != nil {
		return err
	}
	for _, j := range r.w.Options.GatewayNodes {
		pids, err := r.side.processes(j)
		if err := errors.Join(err, pods.add(lab.NodeName(j), request, pids)); err != nil {
			return err
		}
	}
	saw, err := witness.Start()
	if err != nil {
		return err
	}
	answered := func() (answerWaits, error) { return answerWaits{}, nil } // keepalived is not asked
	lost, err := r.lostIn(fmt.Sprintf("%d busy loops for %v", overloadLoops, overloadLasts), func() error {
		stop, err := spin(overloadLoops, overloadLasts, func(pids []int) error {
			return pods.add("busy", machinesMilliCPU()-request, pids)
		})
		if err != nil {
			return err
		}
		defer stop()
		if sallyport {
			answered = r.w.watchAnswers()
		}
		return wait(ctx, overloadLasts)
	})
	waits, misjudged := answered()
	err = errors.Join(err, misjudged)
	r.record("longest wait for `/status` beside them", waitText(waits.status))
	r.record("longest wait for `/healthz` beside them", waitText(waits.healthz))
	if err == nil && sallyport {
		stalled := lostInStalls(r.sent, saw.Standstills())
		percent := 100 * float64(lost-stalled) / float64(len(r.sent.Exchanges))
		what := fmt.Sprintf("%s, percentage of datagrams lost beside busy loops, without %d in stalls of the machine", r.peer.name, stalled)
		verdict(what, percent, 0.1, percent < 0.1, "%.2f")
	}
	return errors.Join(err, saw.Stop())
}

// lostInStalls counts the lost datagrams that were sent during a stall of a whole CPU, or in the election after it. No
// priority helps against the hypervisor. A stall must be long enough to cost the lease.
func lostInStalls(sent lab.Timeline, stalls []witness.Standstill) (lost int) {
	lease := election.Profiles[election.Default].Lease
	for _, e := range sent.Exchanges {
		covers := func(s witness.Standstill) bool {
			return s.Took() > lease/2 && e.Sent.After(s.From) && e.Sent.Before(s.To.Add(lease/2))
		}
		if e.Answered.IsZero() && slices.ContainsFunc(stalls, covers) {
			lost++
		}
	}
	return lost
}
