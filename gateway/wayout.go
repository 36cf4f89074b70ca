package gateway

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/reconcile"
	"github.com/sallyport/sallyport/tunnel"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
	"github.com/sallyport/sallyport/vip/wayout"
)

// wayOut makes packets with a VIP as their source leave by the VIP's interface.
type wayOut struct {
	moved atomic.Bool // a VIP's interface, a subnet or a router has changed since the last apply

	// Only applyWaysOut uses these.
	routes    []cluster.PlannedRoute // as of the last successful apply
	callbacks []cluster.PlannedCallback
	excluded  []netip.Prefix
	done      time.Time

	mu     sync.Mutex
	ways   []wayout.Way // in the kernel
	strays []wayout.Stray
	leaves map[netip.Addr]string // the lookups that they follow from; replaced, and never changed
}

// wayOutRefreshAfter is how long the kernel's routes to unchanged destinations are not looked up again. With hundreds
// of routes the lookups take milliseconds, and every pod change brings a new plan.
const wayOutRefreshAfter = 10 * time.Second

// followHost asks for an apply when the host's subnets or routers change, until the context ends.
func (r *Replica) followHost(ctx context.Context) {
	for range r.host.Changes(ctx, layer2.Addresses|layer2.DefaultRoutes) {
		r.out.moved.Store(true)
		r.loop.Kick()
	}
}

// followRoutes asks for an apply when a destination gets another interface, or none. Most changes of routes do neither.
func (r *Replica) followRoutes(ctx context.Context) error {
	loop := reconcile.New("routes", r.log, func(context.Context) error {
		r.out.mu.Lock()
		leaves := r.out.leaves
		r.out.mu.Unlock()
		for to, device := range leaves {
			if way, _ := r.tunnel.Lookup(to, 0); way.Device != device {
				r.examine()
				break
			}
		}
		return nil
	})
	loop.Settle = time.Second // a BGP speaker changes routes all the time
	return loop.RunOn(ctx, r.host.Changes(ctx, layer2.NextHops))
}

// applyWaysOut brings the ways out of a plan into the kernel.
func (r *Replica) applyWaysOut(ctx context.Context, plan cluster.Plan) error {
	same := slices.EqualFunc(plan.Routes, r.out.routes, func(a, b cluster.PlannedRoute) bool {
		return slices.Equal(a.VIPs, b.VIPs) && slices.EqualFunc(a.Destinations, b.Destinations, func(a, b cluster.Destination) bool {
			return a.CIDR == b.CIDR && slices.Equal(a.Except, b.Except)
		})
	}) && cluster.SameConsent(plan.Callbacks, r.out.callbacks) && slices.Equal(plan.Excluded, r.out.excluded)
	if r.out.moved.Swap(false) {
		r.out.done = time.Time{}
	}
	if same && time.Since(r.out.done) < wayOutRefreshAfter {
		return nil
	}
	defer r.nextHops.Kick()
	seen, err := r.host.Interfaces()
	if err != nil {
		return err
	}
	var ways []wayout.Way
	var strays []wayout.Stray
	leaves := map[netip.Addr]string{}
	for _, v6 := range []bool{false, true} {
		// Without IPv6 VIPs, only the first apply has work to do: it removes what an earlier run left.
		if v6 && len(tunnel.OfFamily(true, r.cfg.ways)) == 0 && !r.out.done.IsZero() {
			continue
		}
		led, stray, errFamily := r.applyFamilyWaysOut(ctx, v6, plan.Of(v6), seen, leaves)
		ways, strays, err = append(ways, led...), append(strays, stray...), errors.Join(err, errFamily)
	}
	r.out.mu.Lock()
	defer r.out.mu.Unlock()
	if !slices.Equal(r.out.strays, strays) {
		r.assess.Kick()
	}
	r.out.ways, r.out.strays = ways, strays
	r.out.leaves = leaves
	if err == nil {
		r.out.routes, r.out.callbacks, r.out.done = plan.Routes, plan.Callbacks, time.Now()
		r.out.excluded = plan.Excluded
	}
	return err
}

// applyFamilyWaysOut is applyWaysOut for one address family. It adds its route lookups to asked.
func (r *Replica) applyFamilyWaysOut(ctx context.Context, v6 bool, plan cluster.Plan, seen []vip.Interface, asked map[netip.Addr]string) ([]wayout.Way, []wayout.Stray, error) {
	routers, err := wayout.Routers(v6)
	if err != nil {
		return nil, nil, err
	}
	h := wayout.Host{Interfaces: map[netip.Addr]string{}, Given: map[netip.Addr]netip.Addr{}, Routers: routers, Segments: map[string][]netip.Prefix{}}
	for _, v := range r.owner.Holdable() {
		h.Interfaces[v.Addr] = v.Outside()
		if v.Gateway.IsValid() {
			h.Given[v.Addr] = v.Gateway
		}
	}
	for _, i := range seen {
		for _, p := range i.Prefixes {
			if p.Addr().Is6() == v6 && !p.IsSingleIP() && (!v6 || p.Addr().IsGlobalUnicast()) {
				h.Segments[i.Name] = append(h.Segments[i.Name], p)
			}
		}
	}
	h.Leaves = func(to netip.Addr) string {
		if _, is := asked[to]; !is {
			way, _ := r.tunnel.Lookup(to, 0) // a destination without a route is reported as a stray
			asked[to] = way.Device
		}
		return asked[to]
	}
	routed := sync.OnceValues(wayout.Routed)
	h.RoutesPart = func(dst netip.Prefix) bool {
		firsts, err := routed()
		return err != nil || slices.ContainsFunc(firsts, dst.Contains)
	}
	ways, strays := wayout.Plan(plan, h)
	return ways, strays, r.tunnel.ApplyRoutes(ctx, wayout.Routes(r.cfg.SNAT.Tunnel, v6, ways))
}

// to returns the interface that the way-out table sends packets for dst by, or "" if the host's own routes apply.
func (o *wayOut) to(dst netip.Addr) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return wayout.To(o.ways, dst)
}

// problems returns the strays that are faults.
func (o *wayOut) problems() []cluster.Problem { return o.describe(false) }

// notes returns the strays that may be intended.
func (o *wayOut) notes() []cluster.Problem { return o.describe(true) }

func (o *wayOut) describe(partly bool) (problems []cluster.Problem) {
	o.mu.Lock()
	defer o.mu.Unlock()
	var last wayout.Stray
	for _, s := range o.strays {
		if s.Partly != partly {
			continue
		}
		problem := strayProblem(s)
		if s.Leaves == "" && last.Leaves == "" && s.Route == last.Route && s.VIP == last.VIP { // one line for each route
			problems[len(problems)-1].Harm.Fault |= problem.Harm.Fault
			continue
		}
		problems = append(problems, problem)
		last = s
	}
	return problems
}

// bypasses returns why a VIP's traffic leaves through another interface than the VIP's, or "".
func (o *wayOut) bypasses(addr netip.Addr) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, s := range o.strays {
		if s.VIP == addr && s.Leaves != "" && !s.Shared {
			return strayProblem(s).Message
		}
	}
	return ""
}

func strayProblem(s wayout.Stray) cluster.Problem {
	p := cluster.Problem{Object: vipObject(s.VIP), Reason: cluster.Misconfigured}
	if s.Leaves == "" {
		p.Message = fmt.Sprintf("this gateway's host has no route to %s, a destination of EgressRoute %s: give the host a route", s.Dst, s.Route)
		if s.Partly {
			p.Reason = cluster.Unanswered
		} else {
			p.Harm = cluster.Routing.About(s.Dst.String()).Of(s.VIP)
		}
		return p
	}
	cure := fmt.Sprintf("give the VIP a next hop (--vip %s@%s,gateway=ROUTER), or give the host a route to %s through that interface", s.VIP, s.Interface, s.Dst)
	if s.Shared {
		cure = "an earlier EgressRoute has the same destination with another VIP: put both VIPs on one interface"
	}
	p.Message = fmt.Sprintf("the VIP is on %s, but its traffic to %s (EgressRoute %s) leaves through %s, where it may be dropped: %s", s.Interface, s.Dst, s.Route, s.Leaves, cure)
	return p
}
