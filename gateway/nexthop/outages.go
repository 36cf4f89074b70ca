package nexthop

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/uplink"
	"github.com/sallyport/sallyport/vip"
)

// This file finds the EgressRoutes that cannot pass any traffic because all their next hops have stopped answering ARP or NDP. A
// "path" is one next hop of one VIP.

// routeHops lists all next hops of one route's traffic through one VIP. The route has an outage only if all of them fail.
type routeHops struct {
	route     string
	hops      []uplink.Hop
	fromBlock bool // its egress IP is in the VIP's block, a CIDR of further egress IPs that moves with the VIP
}

// hopsByRoute returns the next hops of each of the VIP's routes. An on-link destination that is a single address is its own
// next hop. An on-link subnet gives a Hop without a Router, which is never probed and so never fails.
func (f *finder) hopsByRoute(v vip.VIP) (hopsByRoute []routeHops) {
	index := f.host.Link(v.Outside()).Index
	for i, route := range f.plan.Routes {
		if !slices.Contains(route.VIPs, v.Addr) {
			continue
		}
		hops := map[uplink.Hop]bool{}
		for _, d := range route.Destinations {
			if d.CIDR.Addr().Is6() != v.Addr.Is6() {
				continue
			}
			// Ask the kernel for the next hops of a sample packet, from one of the route's pods to the destination.
			for _, hop := range f.hopsOf(v, flow{f.samplePods[inet.FamilyOf(v.Addr)][i], d}, index) {
				if !hop.Router.IsValid() && d.CIDR.IsSingleIP() {
					hop.Router = d.CIDR.Addr()
				}
				hops[hop] = true
			}
		}
		if len(hops) > 0 {
			sortedHops := firstSorted(len(hops), hops)
			hopsByRoute = append(hopsByRoute, routeHops{route.Name, sortedHops, route.Sources.Of(v.Addr) != v.Addr}) // all hops, sorted
		}
	}
	return hopsByRoute
}

// attachRouteHops prepares the paths for Outages, and returns them. It stores each EgressRoute in one path only: that of its
// first next hop. For example, a route with the next hops A and B is stored in A's path. That is enough, because the route has an
// outage only if A has failed too.
func attachRouteHops(hopsByRoute []routeHops, paths []path) []path {
	for i, p := range paths {
		paths[i].firstHopOf = slices.DeleteFunc(slices.Clone(hopsByRoute), func(n routeHops) bool { return n.hops[0] != p.hop() })
	}
	return paths
}

func (p path) hop() uplink.Hop { return uplink.Hop{Index: p.index, Router: p.Hop} }

// failure is a path that carries no traffic, with the problem that says why.
type failure struct {
	path
	problem    cluster.Problem
	blockWorks bool // connections from the VIP's block have recently passed the path, so the block's routes are not affected
}

// Outages returns the routes whose next hops have all failed.
func (w *Watch) Outages() (outages []cluster.Outage) {
	failures := *w.failures.Load()
	byVIP := map[netip.Addr][]failure{}
	for _, f := range failures {
		byVIP[f.vip] = append(byVIP[f.vip], f)
	}
	for _, f := range failures {
		for _, n := range f.firstHopOf {
			// A next hop works for this route unless it has a failure that affects the route's egress IP.
			works := func(hop uplink.Hop) bool {
				return !slices.ContainsFunc(byVIP[f.vip], func(g failure) bool { return g.hop() == hop && (!n.fromBlock || !g.blockWorks) })
			}
			if !slices.ContainsFunc(n.hops, works) {
				outages = append(outages, cluster.Outage{Harm: f.problem.Harm, Route: n.route, Cause: f.problem.Message})
			}
		}
	}
	return outages
}

// isDown reports whether a path with a problem is known to carry no traffic. It returns false in two cases:
//
//   - The next hop does not answer ARP or NDP (vip.Silent), but has a static neighbour entry, which needs no answer.
//   - A TCP connection has worked recently despite the problem. That counts as proof for trustLasts (see traffic.go).
func (w *Watch) isDown(p path, verdict vip.Verdict) bool {
	t := w.trafficProofs[vipLink{p.vip, p.index}]
	trafficProvesIt := t != nil && t.trustedFor != 0
	return (p.staticEntryMAC == "" || verdict != vip.Silent) && !trafficProvesIt
}
