package chaos

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

// gapped is a pod of the worker, and its route. The route leads to the address that answers every source.
const gapped = "gapped"

func writeGappedRoute(l *lab.Lab) error {
	return writeRoute(l, gapped, spec{"vip": siteVIPs[0], "namespaceSelector": spec{}, "destinations": []spec{{"cidr": netip.PrefixFrom(lab.PublicAddr, 32)}}})
}

// gap deletes a route, begins a flow, and creates the route again. The flow must move to the VIP, and the agent
// must let nothing out meanwhile.
func (r *lastingRun) gap(ctx context.Context) error {
	w := r.world
	if err := w.Manifests.Remove("EgressRoute", "", gapped); err != nil {
		return err
	}
	if err := w.await(ctx, backWithin, w.workerReports(ctx, cluster.UnknownRoute), func() error {
		if as, err := w.SeenAs(gapped, lab.PublicAddr, probeTimeout); err == nil {
			return fmt.Errorf("without its route, the pod is seen as %s", as)
		}
		return nil
	}); err != nil {
		return err
	}
	flow, err := w.StartEcho(gapped, lab.PublicAddr, echoEvery)
	if err != nil {
		return err
	}
	defer flow.Stop()
	hasHad := func(source netip.Addr) func() error {
		return func() error {
			if flow.Report().Sources()[source] == 0 {
				return fmt.Errorf("the flow of the gap has not had the source %s", source)
			}
			return nil
		}
	}
	if err := errors.Join(writeGappedRoute(w.Lab), w.await(ctx, backWithin, hasHad(siteVIPs[0]))); err != nil {
		return err
	}
	if hasHad(lab.OutsideAddr(workerNode))() == nil {
		return violated("the agent has let a pod out without its route")
	}
	return nil
}

func (w *world) workerReports(ctx context.Context, reason cluster.Reason) func() error {
	want := fmt.Sprintf("%s on n%d: %s", lab.Agent, workerNode, reason)
	return func() error {
		problems, err := w.problems(ctx)
		if !slices.ContainsFunc(problems, func(p string) bool { return strings.HasPrefix(p, want) }) {
			return errors.Join(err, fmt.Errorf("the worker does not report %s", reason))
		}
		return nil
	}
}

// falseAlarm returns an error if an agent reports a leak. It runs in every turn, because a restart would clear the report.
func (w *world) falseAlarm(ctx context.Context) error {
	problems, _ := w.problems(ctx) // content reports a program that does not answer
	for _, p := range problems {
		if strings.Contains(p, string(cluster.WrongSource)) {
			return violated("a leak is reported: %s", p)
		}
	}
	return nil
}
