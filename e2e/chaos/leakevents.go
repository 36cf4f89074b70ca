package chaos

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// happen carries an event out, and returns when all that it has taken away is back.
func (r *leaksRun) happen(ctx context.Context, e Event) error {
	do := map[Happening]func(context.Context, Event) error{
		NodeJoins: r.join, NodeReboots: r.reboot, RouteReplaced: r.replaceRoute, WrongAnnotation: r.mistype,
		AddressReused: r.reuseAddress, RulesetFlushed: r.flush, HostnameNew: r.addHostname,
	}[e.What]
	if !e.AgentDown {
		return do(ctx, e)
	}
	end := r.world.end
	if e.Killed {
		end = func(role lab.Role, j int) error { return r.world.kill(role, j) }
	}
	if err := end(lab.Agent, e.Node); err != nil {
		return err
	}
	bystander := &lifePod{node: e.Node}
	err := errors.Join(r.createPod(ctx, bystander, e.Lag), r.awaitBystanders(ctx, bystander), do(ctx, e))
	reconcile.Pause(ctx, e.Lasts)
	r.restartGrace()
	return errors.Join(err, r.startAgent(e.Node))
}

// awaitBystanders waits until pods without a route have all their answers, while their agent is down. From then on they must lose
// nothing.
func (r *leaksRun) awaitBystanders(ctx context.Context, pods ...*lifePod) error {
	for _, p := range pods {
		if err := r.world.await(ctx, wholeWithin, func() error { return r.answered(p, time.Time{}) }); err != nil {
			return fmt.Errorf("without the agent: %w", err)
		}
		p.known.Store(true)
	}
	return nil
}

// join replaces the worker by a new machine. Its agent may not reach the holders at first, as during an election.
func (r *leaksRun) join(ctx context.Context, e Event) error {
	w, j, node := r.world, e.Node, lab.NodeName(e.Node)
	var errs []error
	for _, p := range r.podsOn(j) {
		errs = append(errs, r.deletePod(p), w.Manifests.Remove("Pod", "default", p.name))
	}
	errs = append(errs, w.Manifests.Remove("Node", "", node), w.Reboot(j), os.RemoveAll(w.Runtime(j).Dir), os.RemoveAll(w.StateDir(lab.Agent, j)))
	late := map[bool]string{true: "tcp dport 7966 drop;"}[e.Variant%2 == 0]
	errs = append(errs, w.sh(node, "nft 'table inet late { chain out { type filter hook output priority 0; "+late+" }; }'"), w.ListNode(j), r.startAgent(j))
	if err := errors.Join(errs...); err != nil {
		return err
	}
	err := r.schedule(ctx, j, e.Lag)
	reconcile.Pause(ctx, e.Lasts)
	return errors.Join(err, w.sh(node, "nft delete table inet late"))
}

// reboot lets the kubelet start the node's pods again before the agent.
func (r *leaksRun) reboot(ctx context.Context, e Event) error {
	w, j := r.world, e.Node
	for _, p := range r.podsOn(j) {
		p.stop()
	}
	if err := w.Runtime(j).Reboot(); err != nil {
		return err
	}
	for _, p := range r.podsOn(j) {
		r.startPod(ctx, p, 0)
	}
	if err := r.awaitBystanders(ctx, slices.DeleteFunc(r.podsOn(j), func(p *lifePod) bool { return p.route != "" })...); err != nil {
		return err
	}
	reconcile.Pause(ctx, e.Lasts)
	if j != workerNode {
		if _, err := w.StartGateway(j); err != nil {
			return err
		}
	}
	return r.startAgent(j)
}

// replaceRoute deletes a route and creates it again, perhaps with another name. A pod of that route starts in between.
func (r *leaksRun) replaceRoute(ctx context.Context, e Event) error {
	name, route := r.labelled, byLabel
	switch e.Variant % 3 {
	case 0:
		name, route = byAnnotation, byAnnotation
	case 1:
		r.labelled = fmt.Sprint(byLabel, "-", e.Number)
	}
	err := r.world.Manifests.Remove("EgressRoute", "", name)
	reconcile.Pause(ctx, e.Lasts/2)
	err = errors.Join(err, r.createPod(ctx, &lifePod{node: e.Node, route: route}, e.Lag))
	reconcile.Pause(ctx, e.Lasts/2)
	return errors.Join(err, r.writeRoutes())
}

// mistype gives a new pod or a running one a wrong annotation, and then the right one.
func (r *leaksRun) mistype(ctx context.Context, e Event) (err error) {
	wrong := []map[string]string{{lab.RoutesAnnotation: "bnak"}, {"sallyport.dev/egress-route": byAnnotation}}[e.Variant%2]
	p := &lifePod{node: e.Node, route: byAnnotation, wrong: wrong}
	for _, running := range r.podsOn(e.Node) {
		if running.route == byAnnotation && e.Variant%4 < 2 {
			p = running
		}
	}
	if p.name == "" {
		err = r.createPod(ctx, p, e.Lag)
	} else {
		err = r.editPod(p, func() { p.wrong = wrong })
	}
	reconcile.Pause(ctx, e.Lasts)
	return errors.Join(err, r.editPod(p, func() { p.wrong = nil }))
}

// reuseAddress gives a pod's address to a new pod of another kind, while the API still shows the first.
func (r *leaksRun) reuseAddress(ctx context.Context, e Event) error {
	pods := r.podsOn(e.Node)
	old := pods[e.Variant%len(pods)]
	next := &lifePod{node: e.Node, addr: old.addr, route: map[string]string{"": byLabel, byLabel: byAnnotation}[old.route]}
	err := errors.Join(r.editPod(old, func() { old.deleting = true }), r.deletePod(old), r.createPod(ctx, next, e.Lag))
	reconcile.Pause(ctx, e.Lag)
	return errors.Join(err, r.world.Manifests.Remove("Pod", "default", old.name))
}

// flush does what a restart of the nftables service does, whose file has the CNI's tables.
func (r *leaksRun) flush(ctx context.Context, e Event) error {
	err := r.world.sh(lab.NodeName(e.Node), `file=$(echo flush ruleset; nft list table ip cni; nft list table ip6 cni) && echo "$file" | nft -f -`)
	reconcile.Pause(ctx, e.Lasts)
	return err
}

// addHostname gives the routes a host that pods call already, gives a host a new address, or lets pods find a new name
// under the wildcard.
func (r *leaksRun) addHostname(_ context.Context, e Event) error {
	if e.Variant%3 == 0 && r.graceEnds().IsZero() {
		r.mu.Lock()
		r.added = time.Now()
		r.mu.Unlock()
		return r.writeRoutes()
	}
	name := movingHost
	if e.Variant%3 == 1 {
		name = fmt.Sprintf("eu%d.pay.example", e.Number)
	}
	r.moves++
	r.publish(name, lifeAddrs[3+r.moves%(len(lifeAddrs)-3)])
	r.mu.Lock()
	defer r.mu.Unlock()
	r.looksUp = name
	return nil
}
