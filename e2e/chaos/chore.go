package chaos

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/agent/leftovers"
	"github.com/sallyport/sallyport/e2e/lab"
)

// A Chore is routine work on a healthy site.
type Chore struct {
	Name string
	on   func(Site) bool // nil: on every site
	// rollout marks the chores that restart all gateways. They take most of the time, so a day has at most one.
	rollout bool
	do      action
}

func (c *Chore) String() string { return c.Name }

type action func(*healthyRun, context.Context) error

func inOrder(actions ...action) action {
	return func(r *healthyRun, ctx context.Context) error {
		for _, do := range actions {
			if err := do(r, ctx); err != nil {
				return err
			}
		}
		return nil
	}
}

// Chores are all routine work. A seed draws their order.
var Chores = []*Chore{
	{Name: "agent restarts", do: (*healthyRun).restartAgents},
	{Name: "handovers", do: (*healthyRun).handOverAll},
	{Name: "a failover", do: (*healthyRun).failOver},
	{Name: "a rolling upgrade", rollout: true, do: (*healthyRun).upgrade},
	// The lab's cloud knows only the first gateways, and the worker is in no group.
	{Name: "a change of voters", rollout: true, on: func(s Site) bool { return !s.isCloud() && !s.Groups }, do: (*healthyRun).replaceVoter},
	{Name: "edits of other routes", do: (*healthyRun).editOtherRoute},
}

func (r *healthyRun) restartAgents(ctx context.Context) error {
	if err := r.world.restartAgents(); err != nil {
		return err
	}
	return r.world.await(ctx, wholeWithin, r.allReady(ctx))
}

// restartGateways restarts each gateway when the one before is ready.
func (r *healthyRun) restartGateways(ctx context.Context, nodes []int) error {
	for _, j := range slices.Backward(nodes) {
		if err := errors.Join(r.stopGateway(j), r.startGateway(ctx, j)); err != nil {
			return fmt.Errorf("the rollout stops at n%d: %w", j, err)
		}
	}
	return nil
}

func (r *healthyRun) stopGateway(j int) error {
	return r.ask(j, r.world.Options.VIPs, func() error { return r.world.end(lab.Gateway, j) })
}

func (r *healthyRun) startGateway(ctx context.Context, j int) error {
	if _, err := r.world.StartGateway(j); err != nil {
		return err
	}
	return r.world.await(ctx, wholeWithin, r.ready(ctx, lab.Gateway, j))
}

// upgrade replaces all programs. Their version changes only at the start of a run with Options.From.
func (r *healthyRun) upgrade(ctx context.Context) error {
	if err := r.restartGateways(ctx, r.world.Options.GatewayNodes); err != nil {
		return err
	}
	return r.restartAgents(ctx)
}

// handOver moves each VIP of these nodes. No gateway has a reason to refuse.
func (r *healthyRun) handOver(ctx context.Context, from ...int) error {
	w := r.world
	for _, vip := range w.Options.VIPs {
		if err := r.outsideElections(ctx, func(ctx context.Context) error {
			j, err := w.awaitHolder(ctx, vip)
			if err != nil || !slices.Contains(from, j) {
				return err
			}
			return r.ask(j, []netip.Addr{vip}, func() error {
				_, err := w.Exec(lab.NodeName(j), w.Options.Binary, "handover", "--vip", vip.String())
				return err
			})
		}); err != nil {
			return err
		}
	}
	return nil
}

func (r *healthyRun) drainQuietNode(ctx context.Context) error { return r.handOver(ctx, quietNode) }

func (r *healthyRun) handOverAll(ctx context.Context) error {
	if err := r.handOver(ctx, r.world.Options.GatewayNodes...); err != nil {
		return err
	}
	losses, err := r.world.losses()
	if err == nil && !slices.ContainsFunc(losses, r.asked[len(r.asked)-1].covers) {
		err = errors.New("the gateways' logs do not show the last handover, so they would hide an unasked one too")
	}
	return err
}

func (r *healthyRun) failOver(ctx context.Context) error {
	j, err := r.world.awaitHolder(ctx, siteVIPs[0])
	if err != nil {
		return err
	}
	if err := r.world.kill(lab.Gateway, j); err != nil {
		return err
	}
	_, err = r.world.awaitHolder(ctx, siteVIPs[0]) // until its lease ends, the dead gateway's kernel still forwards
	if err := errors.Join(err, r.flowing(ctx)); err != nil {
		return err
	}
	r.say("  all flows are answered without n%d's gateway", j)
	return r.startGateway(ctx, j)
}

// replaceVoter moves the third gateway to the worker, in the two rollouts of docs/operations.md.
func (r *healthyRun) replaceVoter(ctx context.Context) error {
	w := r.world
	next := []int{1, 2, workerNode}
	r.setVoters(next, gatewayNodes)
	if err := errors.Join(r.startGateway(ctx, workerNode), r.restartGateways(ctx, gatewayNodes)); err != nil {
		return err
	}
	for _, j := range next {
		if err := w.await(ctx, backWithin, func() error {
			if status, err := w.Status(lab.Gateway, j); !strings.Contains(fmt.Sprint(status["notes"]), "the voters have changed") {
				return errors.Join(err, fmt.Errorf("n%d does not note that the voters have changed", j))
			}
			return nil
		}); err != nil {
			return err
		}
	}
	r.setVoters(next, nil)
	if err := errors.Join(r.stopGateway(voterNode), r.moveEndpointTo(voterNode), r.restartGateways(ctx, next)); err != nil {
		return err
	}
	return w.await(ctx, leftovers.Grace+wholeWithin, r.traffic.callbacksAnswered)
}

// moveEndpointTo starts a pod on a node that a gateway has left, and sends all new callbacks to that pod.
func (r *healthyRun) moveEndpointTo(j int) error {
	const late = "late-endpoint"
	w := r.world
	if !r.site.Callbacks || w.IsOutside(j) {
		return nil
	}
	if _, err := w.AddPod(lab.PodSpec{Name: late, Node: j}); err != nil {
		return err
	}
	_, err := w.Serve(late)
	return errors.Join(err, r.site.writeService(w.Lab, []string{late}))
}

// workerOnlyVotes keeps the VIPs off the gateway that the worker gets in a change of voters.
func (r *healthyRun) workerOnlyVotes(context.Context) error {
	r.Lab.GatewayArgs = append(r.Lab.GatewayArgs, "--vote-only", lab.NodeName(workerNode))
	return nil
}

// setVoters sets the flags of the gateways that start from now on.
func (r *healthyRun) setVoters(voters, previous []int) {
	names := func(nodes []int) string {
		var all []string
		for _, j := range nodes {
			all = append(all, lab.NodeName(j))
		}
		return strings.Join(all, ",")
	}
	o := &r.world.Options
	o.GatewayNodes = slices.Compact(slices.Sorted(slices.Values(slices.Concat(voters, previous))))
	o.GatewayArgs = slices.Concat(r.site.labOptions(r.Lab).GatewayArgs,
		[]string{"--replicas", fmt.Sprint(len(voters)), "--members", names(voters), "--previous-members", names(previous)})
}

// editOtherRoute creates a route with a pod, gives it each egress IP in turn, and deletes both. The route's name sorts
// before all others.
func (r *healthyRun) editOtherRoute(ctx context.Context) error {
	const other = "another"
	w := r.world
	for i, addr := range r.site.egressIPs() {
		vips := []netip.Addr{addr}
		route := r.site.route(vips)
		route["podSelector"] = spec{"matchLabels": spec{"app": other}}
		err := writeRoute(w.Lab, other, route)
		if err == nil && i == 0 { // a pod that is older than its route could truly leak
			_, err = w.AddPod(lab.PodSpec{Name: other, Node: workerNode})
		}
		if err := errors.Join(err, w.await(ctx, backWithin, func() error { return r.traffic.seenAs(other, lab.PartnerAddr, vips) })); err != nil {
			return err
		}
	}
	return errors.Join(w.RemovePod(other), w.Manifests.Remove("EgressRoute", "", other))
}
