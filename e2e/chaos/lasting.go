package chaos

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/e2e/alerts"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/reconcile"
)

const (
	// turnLasts is how long a turn has its effect before the oracles judge it. It covers a move by spreading.
	turnLasts = 3 * spreadDelay
	// unreadyFor is how long a gateway must stay unready to count as stopping a rollout.
	unreadyFor = 10 * time.Second
)

// lastingRun is a run in which faults stay, on a site that the seed draws.
type lastingRun struct {
	*siteRun

	conditions *conditionOracle // nil without Options.Conditions

	present  troubles
	repairs  map[int]func() error
	lingered bool // a trouble of this episode lingers
	scaled   int  // how often the Service was
	retimed  int  // how often the timing has changed
}

// runLasting tells the seed's story until the time is over, and returns the first violation.
func runLasting(ctx context.Context, o Options) (err error) {
	s, err := buildSite(o, o.Site())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	r := &lastingRun{siteRun: s, present: troubles{}, repairs: map[int]func() error{}}
	if o.Conditions {
		if r.conditions, err = watchConditions(ctx, r.world.Lab, o.Out); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, r.conditions.close()) }()
	}
	if err := r.world.StartAll(); err != nil {
		return err
	}
	r.say("%s; seed %d, timing %s", r.site, o.Seed, o.Timing)
	start := Turn{Operation: RepairAll}
	err = r.world.await(ctx, wholeWithin, r.allReady(ctx)) // until its agent is ready, a node's pods are not steered
	if err == nil {
		if o.Conditions {
			r.conditions.begin(ctx, r.site)
		}
		err = r.turn(ctx, start)
	}
	if err != nil {
		return r.report(start, err)
	}
	episode := turnsPerEpisode
	if o.Outages {
		episode = turnsPerOutage
		recording, stop := context.WithCancel(ctx)
		defer stop()
		r.alerts = alerts.Record(recording, r.world.Lab)
	}
	for t := range o.Turns() {
		if r.endsBefore(t.Number) || ctx.Err() != nil {
			break
		}
		if t.Number < o.First-(o.First-1)%episode { // only an episode begins without faults
			continue
		}
		r.say("%s", t)
		if err := r.turn(ctx, t); err != nil {
			return r.report(t, err)
		}
		r.steps++
	}
	r.say("%d turns, and all oracles held (seed %d)", r.steps, o.Seed)
	return ctx.Err()
}

func (r *lastingRun) turn(ctx context.Context, t Turn) error {
	for _, j := range t.Repair {
		if err := r.repairs[j](); err != nil {
			return fmt.Errorf("end the fault of %s: %w", placeName(j), err)
		}
		if r.present[j].takesVote { // the turn may take another vote
			if err := r.awaitReturn(ctx, j); err != nil {
				return err
			}
		}
		if r.present[j].relabels { // the turn may need this standby
			r.awaitConnections(ctx, j)
		}
		delete(r.present, j)
	}
	if r.alerts != nil {
		r.alerts.Forget()
	}
	if err := errors.Join(r.strike(ctx, t), r.operate(ctx, t)); err != nil {
		return err
	}
	acted := time.Now()
	if r.Conditions {
		r.conditions.workerFails.Store(r.present[workerNode] != nil)
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(turnLasts):
	}
	if err := r.judge(ctx, t.Number, acted); err != nil {
		return errors.Join(err, r.refused())
	}
	if r.alerts != nil && t.Trouble != nil {
		if err := r.alerted(ctx); err != nil {
			return err
		}
	}
	if err := r.world.falseAlarm(ctx); err != nil {
		return errors.Join(err, r.refused())
	}
	if r.site.Limits && t.Operation != RepairAll && r.present.mustFlow(r.site) { // after RepairAll, status must have no problem
		if err := r.world.reachLimit(ctx); err != nil {
			return errors.Join(err, r.refused())
		}
	}
	if t.Operation == RepairAll && r.site.usesARP() {
		r.say("  a route is deleted and created again")
		if err := r.gap(ctx); err != nil {
			return err
		}
	}
	if t.Operation == RepairAll {
		if err := r.world.await(ctx, wholeWithin, r.allReady(ctx), r.world.placed(ctx), r.world.separate, r.conditions.allReady, func() error { return r.world.content(ctx, r.site) }); err != nil {
			return fmt.Errorf("all is well, but: %w", err)
		}
	}
	return errors.Join(r.conditions.err(), r.refused(), r.world.trespassed())
}

// judge waits until all flows are answered. Without a gateway that must carry them, the tools may admit an outage instead.
func (r *lastingRun) judge(ctx context.Context, turn int, acted time.Time) error {
	nodes := slices.DeleteFunc(append([]int{workerNode}, r.site.gateways()...), func(j int) bool { return r.present[j] != nil && r.present[j].cutsPods })
	mustFlow := r.present.mustFlow(r.site)
	since := time.Now()
	var outage error
	err := r.world.await(ctx, backWithin, func() error {
		if outage = r.traffic.answered(nodes, turn, since); outage == nil || mustFlow {
			return outage
		}
		if err := r.world.admit(ctx, r.site, r.present); err != nil {
			return fmt.Errorf("%v, and %w", outage, err) // not wrapped: this outage may break connections
		}
		return nil
	})
	switch {
	case err != nil && mustFlow:
		problems, _ := r.world.problems(ctx)
		return fmt.Errorf("a gateway could carry the traffic, but: %w; status has the problems %q", err, problems)
	case err != nil:
		return fmt.Errorf("the tools hide an outage: %w", err)
	case outage == nil:
		r.say("  all flows are answered %.1f s after it", time.Since(acted).Seconds())
		return nil
	}
	r.say("  the tools report the outage %.1f s after it: %v", time.Since(acted).Seconds(), outage)
	for i, vip := range r.site.vips() {
		if r.present.mustCarry(r.site, vip) {
			since := time.Now()
			if err := r.world.await(ctx, backWithin, func() error { return r.traffic.pinnedAnswered(i, since) }); err != nil {
				return fmt.Errorf("the outage of one group harms the other: %w", err)
			}
		}
	}
	for j := 1; j <= r.world.Options.Nodes; j++ { // TCP's backoff would outlast the next bound
		r.traffic.hangUp(j)
	}
	if r.Conditions {
		reconcile.Pause(ctx, outageWatched-time.Since(acted))
	}
	return nil
}

func (r *lastingRun) strike(ctx context.Context, t Turn) (err error) {
	if t.Trouble == nil {
		return nil
	}
	for _, j := range t.Also {
		if err := r.strike(ctx, Turn{Trouble: t.Trouble, Node: j}); err != nil {
			return err
		}
	}
	if t.Trouble.cutsPods {
		r.traffic.hangUp(t.Node)
	}
	if t.Trouble.takesVote && t.Trouble.cutsPods {
		r.booted = append(r.booted, t.Node)
	}
	r.present[t.Node] = t.Trouble
	r.lingered = r.lingered || t.Trouble.lingers
	r.repairs[t.Node], err = t.Trouble.strike(ctx, r.world, t.Node)
	return err
}

func (r *lastingRun) operate(ctx context.Context, t Turn) error {
	w := r.world
	switch t.Operation {
	case EditPool:
		r.traffic.pool = t.VIPs
		return r.site.writePool(w.Lab, t.VIPs)
	case ScaleService:
		r.scaled++
		return r.site.writeService(w.Lab, [][]string{endpoints[:1], endpoints, endpoints[1:]}[r.scaled%3])
	case MoveVIP:
		r.handOver(ctx, t.VIPs[0], t.Node)
	case GoodRollout:
		if r.site.Retimed {
			timing := []string{election.Auto, r.Timing}[r.retimed%2]
			r.retimed++
			r.say("  to the timing %s", timing)
			w.Options.GatewayArgs = append(w.Options.GatewayArgs, "--timing", timing)
		}
		return r.rollOut(ctx)
	case BadRollout:
		return r.rollOutTypo(ctx)
	case RepairAll:
		if r.lingered || (r.site.FQDNs && t.Number > 0) { // any outage may fail a DNS query, which is reported for minutes
			r.lingered = false
			return r.restartAll(ctx)
		}
	}
	return nil
}

// handOver may be refused: the successor may be impaired, dead or a voter. The oracles judge what follows.
func (r *lastingRun) handOver(ctx context.Context, vip netip.Addr, to int) {
	if err := r.world.handOverTo(ctx, vip, to); err != nil {
		r.say("  refused: %.300v", err)
	}
}

// awaitReturn waits until node j's programs are ready again. Other troubles may keep the gateway from that.
func (r *lastingRun) awaitReturn(ctx context.Context, j int) error {
	if !r.world.IsOutside(j) {
		if err := r.world.await(ctx, wholeWithin, r.ready(ctx, lab.Agent, j)); err != nil {
			return err
		}
	}
	err := r.world.await(ctx, backWithin, r.ready(ctx, lab.Gateway, j))
	if len(r.present) > 1 {
		return ctx.Err()
	}
	return err
}

// awaitConnections gives node j's gateway the time to fetch its group's connections. Other troubles may keep it from that.
func (r *lastingRun) awaitConnections(ctx context.Context, j int) {
	w := r.world
	for _, vip := range w.Options.VIPs {
		if !slices.Contains(w.gatewaysOf(vip), j) {
			continue
		}
		_ = w.await(ctx, unreadyFor, func() error {
			holder, v, err := w.holder(ctx, vip)
			if err == nil && holder != j && !slices.ContainsFunc(v.Replication.Standbys, func(s status.Standby) bool { return s.InSync && s.Name == lab.NodeName(j) }) {
				err = errors.New("not in sync")
			}
			return err
		})
	}
}

// rollOut restarts the gateways from the last to the first, as their readiness allows.
func (r *lastingRun) rollOut(ctx context.Context) error {
	for _, j := range slices.Backward(r.site.gateways()) {
		if err := errors.Join(r.world.restartGateway(j), r.world.await(ctx, wholeWithin, r.ready(ctx, lab.Gateway, j))); err != nil {
			return fmt.Errorf("the rollout stops at n%d: %w", j, err)
		}
	}
	return nil
}

// restartAll makes the programs forget the troubles that they would report for minutes.
func (r *lastingRun) restartAll(ctx context.Context) error {
	if err := r.world.restartAgents(); err != nil {
		return err
	}
	return r.rollOut(ctx)
}

// rollOutTypo gives the first gateway that can hold a VIP the name of an interface that does not exist.
func (r *lastingRun) rollOutTypo(ctx context.Context) error {
	w := r.world
	j := r.site.typoStopsAt()
	r.present[j] = typo
	r.repairs[j] = func() error { return w.restartGateway(j) }
	if err := w.end(lab.Gateway, j); err != nil {
		return err
	}
	if _, err := w.StartMistyped(lab.Gateway, j, "@eth0", "@eth9"); err != nil {
		return err
	}
	if w.await(ctx, unreadyFor, r.ready(ctx, lab.Gateway, j)) == nil {
		return violated("the gateway on n%d can hold no VIP and is ready, so the rollout goes on to the other gateways", j)
	}
	return ctx.Err()
}
