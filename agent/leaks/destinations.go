package leaks

import (
	"net/netip"
	"slices"
	"sort"

	"github.com/sallyport/sallyport/cluster"
)

// This file finds the route that should have sent a pod's connection through a VIP ("steered" it). The plan is the routes,
// resolved to the addresses of their pods and destinations.

// routeDestination is one destination of one route.
type routeDestination struct {
	route int // in Plan.Routes
	*cluster.Destination
}

// destinationIndex finds the route that should have steered a connection. It needs one lookup for each prefix length, however
// many destinations the plan has.
type destinationIndex struct {
	plan    cluster.Plan
	byCIDR  map[netip.Prefix][]routeDestination
	lengths []int // longest first
}

func newDestinationIndex(plan cluster.Plan) destinationIndex {
	c := destinationIndex{plan: plan, byCIDR: map[netip.Prefix][]routeDestination{}}
	for r, route := range plan.Routes {
		for i := 0; i < len(route.Destinations) && route.Pods > 0; i++ {
			cidr := route.Destinations[i].CIDR.Masked()
			c.byCIDR[cidr] = append(c.byCIDR[cidr], routeDestination{r, &route.Destinations[i]})
			if !slices.Contains(c.lengths, cidr.Bits()) {
				c.lengths = append(c.lengths, cidr.Bits())
			}
		}
	}
	slices.Sort(c.lengths)
	slices.Reverse(c.lengths)
	return c
}

// lookUp returns the destination that should have steered the connection. byService means that the destination matches only
// before DNAT: the route lists a Service's address. The agent's rules run after DNAT, so they never see that address.
func (c destinationIndex) lookUp(conn Connection) (found routeDestination, byService, ok bool) {
	routes := routesOf(c.plan, conn.Pod)
	if len(routes) == 0 {
		return routeDestination{}, false, false
	}
	// No route matches an address in a VIP's block, a CIDR of further egress IPs. But if such an address answers, it may be a
	// real host that the block covers by mistake. The route's author meant to reach it through the VIP, so let it match here.
	inBlock := conn.Answered && c.inBlock(conn.To.Addr())
	// A route to 0.0.0.0/0 also gets "implied" destinations in IPv6, and a route to ::/0 gets them in IPv4. Try those last.
	for _, implied := range []bool{false, true} {
		for _, bits := range c.lengths {
			if found, ok = c.find(routes, bits, implied, conn.To, conn.Protocol, inBlock); ok {
				return found, false, true
			}
		}
	}
	// Dialled is the destination before DNAT, and To the one after it.
	if conn.Dialled.Addr() != conn.To.Addr() {
		// Only a destination that is exactly the Service's address counts. A wider CIDR, such as 0.0.0.0/0, does not mean the
		// Services in it.
		found, ok = c.find(routes, conn.Pod.BitLen(), false, conn.Dialled, conn.Protocol, false)
	}
	return found, ok, ok
}

// covers reports whether the CIDR of any destination contains the address.
func (c destinationIndex) covers(addr netip.Addr) bool {
	return slices.ContainsFunc(c.lengths, func(bits int) bool { return c.byCIDR[netip.PrefixFrom(addr, bits).Masked()] != nil })
}

// inBlock reports whether the address is in a VIP's block, and is not the VIP itself.
func (c destinationIndex) inBlock(addr netip.Addr) bool { return c.plan.Blocks.VIP(addr) != addr }

// find returns a destination of the routes that has the prefix length bits, and that matches a connection to the address.
//   - implied selects which destinations to search: the implied ones, or those in the spec.
//   - ignoreExclusions also matches the cluster's own CIDRs and the VIPs' blocks, which the plan excludes from every route.
func (c destinationIndex) find(routes []int, bits int, implied bool, to netip.AddrPort, protocol cluster.Protocol, ignoreExclusions bool) (routeDestination, bool) {
	for _, candidate := range c.byCIDR[netip.PrefixFrom(to.Addr(), bits).Masked()] {
		if candidate.Implied() != implied || !slices.Contains(routes, candidate.route) {
			continue
		}
		d := *candidate.Destination
		if ignoreExclusions {
			d = cluster.Destination{CIDR: d.CIDR, Except: d.Except, Ports: d.Ports} // drops the unexported exclusions
		}
		if d.Matches(to.Addr(), protocol, to.Port()) {
			return candidate, true
		}
	}
	return routeDestination{}, false
}

// routesOf returns the routes of the pod with the address. An address that several pods list has none, because its sender is
// unknown.
func routesOf(plan cluster.Plan, pod netip.Addr) []int {
	i := sort.Search(len(plan.Pods), func(i int) bool { return !plan.Pods[i].Addr.Less(pod) })
	if i == len(plan.Pods) || plan.Pods[i].Addr != pod || plan.Pods[i].Disputed {
		return nil
	}
	return plan.Pods[i].Routes
}
