package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/e2e/alerts"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/witness"
)

// A healthy run has no fault, so Sallyport must keep still: no connection ends, no packet has a wrong source, no VIP moves
// unasked, status has no problem, no alert fires, and doctor exits with 0. The site rests, the operator does the chores, and the site
// rests again.

const (
	// guardsActWithin is the first rest. A restart resets the guards, so they get this time before the chores.
	guardsActWithin = 24 * time.Second
	// shortTimeout replaces conntrack's five minutes for a connection that it takes to be in trouble. The last rest is longer.
	shortTimeout = 12 * time.Second
	// quietWithin is how long status may still report the programs that a chore has stopped.
	quietWithin = 20 * time.Second
	glanceEvery = 3 * time.Second

	// quietNode begins without a VIP, and its selected pod only waits. Traffic would hide a guard that judges by silence.
	quietNode = 2
)

type healthyRun struct {
	*siteRun
	day     Day
	witness *witness.W

	paths   []path
	waiting []waiting
	idle    bool // no selected pod sends while the site rests
	asked   []request
	excused int // elections

	background sync.WaitGroup
}

// runHealthy lives through the seed's day, and returns the first violation.
func runHealthy(ctx context.Context, o Options) (err error) {
	r := &healthyRun{}
	if r.day, err = DayOf(o.Seed, o.Oddities...); err != nil {
		return err
	}
	if r.day.Site.Groups && (o.From != "" || len(o.Lab.Outside) > 0) {
		return fmt.Errorf("the site of seed %d has groups: with --from or --outside, give a seed below %d", o.Seed, firstGroupedDay)
	}
	o.Timing = cmp.Or(o.Timing, r.day.Timing)
	r.day.Timing = o.Timing
	o.Lab.GatewayArgs = append(o.Lab.GatewayArgs, "--timing", o.Timing, fmt.Sprint("--fair-shares=", r.day.Site.FairShares))
	o.Lab.FairCPU = true // the gateways of other labs must not starve this one
	if r.witness, err = witness.Start(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.witness.Stop()) }()
	if r.siteRun, err = buildSite(o, r.day.Site); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		r.background.Wait()
		for _, c := range r.waiting {
			c.close()
		}
		err = errors.Join(err, r.close())
	}()
	r.say("seed %d: %s", o.Seed, r.day)
	r.alerts = alerts.Record(ctx, r.world.Lab)
	for _, c := range slices.Concat([]*Chore{theStart, firstRest}, r.day.Chores, []*Chore{lastRest}) {
		r.say("%s", c)
		err := c.do(r, ctx)
		if err == nil {
			err = r.settle(ctx)
		}
		if err := errors.Join(err, r.refused(), r.unmoved(), r.world.trespassed()); err != nil {
			return r.report(c, err)
		}
	}
	r.say("Sallyport has kept still: %d connections have waited, and stalls excuse %d elections (seed %d)", len(r.waiting), r.excused, o.Seed)
	return nil
}

var (
	theStart  = &Chore{Name: "the start", do: (*healthyRun).start}
	firstRest = &Chore{Name: "the first rest", do: func(r *healthyRun, ctx context.Context) error { return r.rest(ctx, guardsActWithin) }}
	lastRest  = &Chore{Name: "the last rest", do: func(r *healthyRun, ctx context.Context) error {
		if err := r.rest(ctx, shortTimeout+glanceEvery); err != nil {
			return err
		}
		return errors.Join(r.stillWaiting(), r.unalerted(ctx))
	}}
)

func (r *healthyRun) start(ctx context.Context) error {
	w := r.world
	if !r.site.Prefers {
		w.Options.Spread = 0 // so that only the operator asks for moves
	}
	r.setVoters(r.site.gateways(), nil)
	r.addUsualPaths()
	for j := 1; j <= w.Options.Nodes; j++ {
		// The programs recognise a reset by its much shorter timeout, so that shrinks too.
		const set = "sysctl -w net.netfilter.nf_conntrack_tcp_timeout_max_retrans=%[1]d net.netfilter.nf_conntrack_tcp_timeout_unacknowledged=%[1]d net.netfilter.nf_conntrack_tcp_timeout_close=2"
		if err := w.sh(lab.NodeName(j), fmt.Sprintf(set, shortTimeout/time.Second)); err != nil {
			return err
		}
	}
	prepare := r.eachOddity(func(o *Oddity) action { return o.prepare })
	steps := []action{prepare, (*healthyRun).install}
	if r.From != "" { // a release may act on the oddities, and an agent scans for some only at its start
		steps = []action{(*healthyRun).install, (*healthyRun).settle, (*healthyRun).upgrade, prepare, (*healthyRun).restartAgents}
	}
	return inOrder(append(steps, (*healthyRun).drainQuietNode, (*healthyRun).flowing, r.eachOddity(func(o *Oddity) action { return o.begin }))...)(r, ctx)
}

func (r *healthyRun) eachOddity(part func(*Oddity) action) action {
	var all []action
	for _, o := range r.day.Oddities {
		if do := part(o); do != nil {
			all = append(all, do)
		}
	}
	return inOrder(all...)
}

func (r *healthyRun) install(ctx context.Context) error {
	w := r.world
	w.Options.Binary = cmp.Or(r.From, r.Lab.Binary)
	err := w.StartAll()
	w.Options.Binary = r.Lab.Binary
	if err != nil {
		return err
	}
	return w.await(ctx, wholeWithin, r.allReady(ctx), r.returned(ctx))
}

// flowing waits until the busy flows are answered.
func (r *healthyRun) flowing(ctx context.Context) error {
	since := time.Now()
	return r.world.await(ctx, backWithin, r.keepBystanders, func() error { return r.traffic.answered([]int{workerNode, 1}, 0, since) })
}

// settle waits until all traffic flows and status is quiet, and leaves one more connection waiting on each path.
func (r *healthyRun) settle(ctx context.Context) error {
	if err := r.flowing(ctx); err != nil {
		return errors.Join(err, r.quiet(ctx))
	}
	if err := r.world.await(ctx, wholeWithin, r.returned(ctx), r.world.separate); err != nil {
		return err
	}
	for _, p := range r.paths {
		if err := r.world.await(ctx, quietWithin, func() error { return r.leaveWaiting(p) }); err != nil {
			return errors.Join(err, r.quiet(ctx))
		}
	}
	err := r.quiet(ctx)
	if err == nil {
		return nil
	}
	r.say("  at first, %v", err)
	return lab.AwaitEvery(ctx, time.Second/2, quietWithin, func() error { return r.quiet(ctx) })
}

// rest leaves the site alone, and watches status. Then it asks doctor.
func (r *healthyRun) rest(ctx context.Context, length time.Duration) error {
	for j := 1; r.idle && j <= r.world.Options.Nodes; j++ {
		r.traffic.hangUp(j)
	}
	tick := time.NewTicker(glanceEvery)
	defer tick.Stop()
	for range length / glanceEvery {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
		if err := r.outsideElections(ctx, r.quiet); err != nil {
			return err
		}
	}
	return errors.Join(r.told(ctx), r.outsideElections(ctx, r.doctorPasses))
}

// every repeats an oddity's act until the run ends.
func (r *healthyRun) every(ctx context.Context, interval time.Duration, act func()) {
	r.background.Go(func() {
		tick := time.NewTicker(interval)
		defer tick.Stop()
		for ; ctx.Err() == nil; <-tick.C {
			act()
		}
	})
}
