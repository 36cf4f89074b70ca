package verdict

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
)

// This file answers, for a conntrack entry, which route and VIP a plan would give the connection if it were opened now.

// steering is what a plan does to a new connection.
type steering struct {
	matched bool         // a route of the pod matches the connection
	chosen  netip.Addr   // the VIP that the node sends it to
	pool    []netip.Addr // all VIPs of that route: the holder of any of them accepts the connection
}

// steeringOf returns what the plan would do if the entry's connection were opened now.
func steeringOf(plan cluster.Plan, e *conntrack.Entry) steering {
	pod, route, matched := plan.RouteFrom(e.Original.Src, cluster.Packet{
		Dst: e.Reply.Src, Protocol: cluster.Protocol(e.Original.Protocol), Port: e.Reply.SrcPort,
	})
	return steering{matched: matched, chosen: route.VIPFor(pod), pool: route.VIPs}
}

// matches reports whether the entry's connection goes to the destination. Like steeringOf, it takes the address and port from
// the reply tuple: if the pod connected to a Service, only that tuple has the real destination after DNAT.
func matches(d cluster.Destination, e *conntrack.Entry) bool {
	return d.Matches(e.Reply.Src, cluster.Protocol(e.Original.Protocol), e.Reply.SrcPort)
}

// routeVersion is the part of a route that decides which connections it matches, and which VIPs they may use.
type routeVersion struct {
	vips         []netip.Addr
	destinations []cluster.Destination
}

func versionOf(r cluster.PlannedRoute) routeVersion { return routeVersion{r.VIPs, r.Destinations} }

func (v routeVersion) equal(other routeVersion) bool {
	return slices.Equal(v.vips, other.vips) && slices.EqualFunc(v.destinations, other.destinations, func(a, b cluster.Destination) bool {
		return a.CIDR == b.CIDR && slices.Equal(a.Except, b.Except) && slices.Equal(a.Ports, b.Ports)
	})
}
