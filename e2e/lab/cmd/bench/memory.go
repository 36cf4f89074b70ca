package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"
)

const (
	// crashTrials is the most trials of a crash in the section pauses. Each needs a new lab.
	crashTrials = 3
	// beforeCrash is how long the pressure lasts before a crash, and afterCrash how long the traffic then has to return.
	beforeCrash = 2 * time.Second
	afterCrash  = 5 * time.Second
)

// starved measures the loss while all gateways' nodes are short of memory, and replicate 100 new connections a second.
func (r *pauseRun) starved(ctx context.Context) error {
	connects, err := r.w.connect(pod(4), 10*time.Millisecond)
	if err != nil {
		return err
	}
	defer connects.Stop()
	lost, err := r.lostIn(fmt.Sprintf("memory pressure for %v", overloadLasts), func() error {
		relieve, err := r.w.Starve()
		if err != nil {
			return err
		}
		return errors.Join(wait(ctx, overloadLasts), relieve())
	})
	if err == nil && r.peer.isOurs() {
		verdict(r.peer.name+", datagrams lost under memory pressure", float64(lost), 0, lost == 0, "%.0f")
	}
	return err
}

// crashes measures the failover after a crash, without and with memory pressure in turn.
func (r *pauseRun) crashes(ctx context.Context, b *bench) error {
	var idle, starved trials
	for range min(b.trials, crashTrials) {
		for _, gaps := range []*trials{&idle, &starved} {
			if err := r.inLab(ctx, b, true, func(ctx context.Context) error { return r.crash(ctx, gaps == &starved, gaps) }); err != nil {
				return err
			}
		}
	}
	cell := func(gaps trials) string {
		if gaps.median() >= afterCrash.Seconds() {
			return fmt.Sprintf("over %d ms", afterCrash.Milliseconds())
		}
		return fmt.Sprintf("%.0f ms", 1e3*gaps.median())
	}
	r.record("gap after a crash", cell(idle))
	r.record("the same under memory pressure", cell(starved))
	if ratio := starved.median() / idle.median(); r.peer.isOurs() {
		verdict(r.peer.name+", crash under memory pressure, to idle", ratio, 2, ratio <= 2, "%.2f")
	}
	return nil
}

// crash adds the longest time without a reply to gaps.
func (r *pauseRun) crash(ctx context.Context, starved bool, gaps *trials) error {
	holder, holderErr := r.side.holder()
	echo, err := r.w.echo(pod(4))
	relieve := func() error { return nil }
	if err == nil && starved {
		relieve, err = r.w.Starve()
	}
	// The crash comes at a random moment between two adverts.
	if err := errors.Join(err, holderErr, wait(ctx, beforeCrash+rand.N(time.Second))); err != nil {
		return err
	}
	// The pressure may have moved the VIP. The kernels know that even if no gateway can answer.
	if holders, err := r.w.Holders(r.w.Options.VIPs[0]); err == nil && len(holders) == 1 {
		holder = holders[0]
	}
	at, err := r.w.Halt(holder)
	err = errors.Join(err, r.side.lose(holder))
	back := false
	for err == nil && !back && time.Since(at) < afterCrash {
		since := time.Now()
		err = wait(ctx, 500*time.Millisecond)
		_, back = echo.Since(since).NextReply(since)
	}
	over := time.Now()
	gap := longest(echo.Stop(), at, over)
	if !back {
		gap = afterCrash
	}
	gaps.add(gap)
	return errors.Join(err, relieve())
}
