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
	lengths []int                       // longest first
	ignore  func(routeDestination) bool // true for destinations to skip; may be nil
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
	// A block is a CIDR of further egress IPs that belongs to a VIP, and the plan excludes it from all routes. But if an
	// address in it answers, that may be a real host, which the route's author meant to reach through the VIP. So ignore the
	// exclusion for such a connection.
	inBlock := conn.Answered && c.inBlock(conn.To.Addr())
	// The destinations in the spec rank above the implied ones: those that a route to 0.0.0.0/0 or ::/0 gets in the other address
	// family.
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

// inBlock reports whether the address is in a VIP's block, and is not the VIP itself.
func (c destinationIndex) inBlock(addr netip.Addr) bool { return c.plan.Blocks.VIP(addr) != addr }

// find searches the routes' destinations with one prefix length. It searches only the implied destinations if implied is true,
// and otherwise only those in the spec. The plan excludes the cluster's own CIDRs from every route. If ignoreExclusions is
// true, an address in those CIDRs can match all the same.
func (c destinationIndex) find(routes []int, bits int, implied bool, to netip.AddrPort, protocol cluster.Protocol, ignoreExclusions bool) (routeDestination, bool) {
	for _, candidate := range c.byCIDR[netip.PrefixFrom(to.Addr(), bits).Masked()] {
		if candidate.Implied() != implied || !slices.Contains(routes, candidate.route) || (c.ignore != nil && c.ignore(candidate)) {
			continue
		}
		d := *candidate.Destination
		if ignoreExclusions {
			d = cluster.Destination{CIDR: d.CIDR, Except: d.Except, Ports: d.Ports}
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

// mostFormerDestinations limits the destinations that are remembered after they have left a route.
const mostFormerDestinations = 4096

// withFormerDestinations returns a route's destinations, followed by those that it had before.
func withFormerDestinations(now, before []cluster.Destination) []cluster.Destination {
	ports := make(map[netip.Prefix][][]cluster.Port, len(now))
	for _, d := range now {
		ports[d.CIDR] = append(ports[d.CIDR], d.Ports)
	}
	all := slices.Clip(now)
	for _, d := range before {
		stays := slices.ContainsFunc(ports[d.CIDR], func(p []cluster.Port) bool { return slices.Equal(p, d.Ports) })
		if !stays && len(all) < len(now)+mostFormerDestinations {
			all = append(all, d)
		}
	}
	return all
}
