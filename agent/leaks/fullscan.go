package leaks

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// A leak is a connection that should use a VIP, but bypasses it. A search for leaks usually reads only a pod's new conntrack
// entries. This file finds the pods whose entries must all be read, because their routes have gained destinations.
//
// Such a pod may have older connections to those destinations, which began before the route applied. The next search must see
// them all. Otherwise a later search would take one for a new leak, and end it.

// Selected returns the addresses of a plan's selected pods.
func Selected(plan cluster.Plan) []netip.Addr {
	addrs := make([]netip.Addr, len(plan.Pods))
	for i := range plan.Pods {
		addrs[i] = plan.Pods[i].Addr
	}
	return addrs
}

// Selected returns the addresses of the selected pods.
func (s *Search) Selected() []netip.Addr { return Selected(s.viewAtStart.Plan) }

// PodsToScan returns the addresses of the pods whose connections must all be read. For any other pod, the search reads only the
// new connections, and those for which MaySuspect was true in an earlier search.
func (s *Search) PodsToScan() []netip.Addr { return s.podsToScan }

// MaySuspect reports whether the connection may be a leak, either now or once the partner has answered it. The method Judge makes
// the final decision.
func (s *Search) MaySuspect(c Connection) bool {
	c.Answered = true
	return s.ShouldBeSteered(c) // true if a route should have sent it through a VIP
}

// podsWithNewDestinations compares two plans. It returns the addresses of the pods that have gained a route, or one of whose
// routes has other destinations now. It returns all selected pods if the VIPs' CIDRs of further egress IPs (Blocks) have
// changed, or the CIDRs that no route matches (Excluded).
func podsWithNewDestinations(before, now cluster.Plan) (addrs []netip.Addr) {
	if !maps.Equal(before.Blocks, now.Blocks) || !slices.Equal(before.Excluded, now.Excluded) {
		return Selected(now)
	}
	indexBefore := make(map[string]int, len(before.Routes))
	for i := range before.Routes {
		indexBefore[before.Routes[i].Name] = i
	}
	unchanged := map[int]int{} // for each route with unchanged destinations, from its index in now to its index in before
	for i := range now.Routes {
		r := &now.Routes[i]
		if was, had := indexBefore[r.Name]; had && r.Pods > 0 && sameDestinations(r, &before.Routes[was]) {
			unchanged[i] = was
		}
	}
	for _, addr := range Selected(now) {
		had := routesOf(before, addr) // indexes into before.Routes
		if slices.ContainsFunc(routesOf(now, addr), func(r int) bool {
			was, same := unchanged[r]
			return !same || !slices.Contains(had, was)
		}) {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

func sameDestinations(a, b *cluster.PlannedRoute) bool {
	return slices.Equal(a.Hosts, b.Hosts) && slices.EqualFunc(a.Destinations, b.Destinations, sameDestination)
}

func sameDestination(a, b cluster.Destination) bool {
	return a.CIDR == b.CIDR && slices.Equal(a.Except, b.Except) && slices.Equal(a.Ports, b.Ports)
}
