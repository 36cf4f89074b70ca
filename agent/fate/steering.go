package fate

import (
	"net/netip"
	"slices"
	"sort"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/flows/conntrack"
)

// steering is what a plan does to a new connection.
type steering struct {
	matched bool         // by a route of the pod
	chosen  netip.Addr   // the VIP that the node sends it to
	pool    []netip.Addr // the VIPs at which a holder accepts it
}

// steeringOf treats the entry as a new connection.
func steeringOf(plan cluster.Plan, e *conntrack.Entry) steering {
	from := e.Original.Src
	i := sort.Search(len(plan.Pods), func(i int) bool { return !plan.Pods[i].Addr.Less(from) })
	if i == len(plan.Pods) || plan.Pods[i].Addr != from {
		return steering{}
	}
	// RouteOf sorts all destinations of the pod, so it gets only those that match.
	var narrowed cluster.Plan
	var sender cluster.PlannedPod
	for n, r := range plan.Pods[i].Routes {
		route := plan.Routes[r].Pool(from.Is6())
		route.Destinations = nil
		for _, d := range plan.Routes[r].Destinations {
			if matches(d, e) {
				route.Destinations = append(route.Destinations, d)
			}
		}
		narrowed.Routes = append(narrowed.Routes, route)
		sender.Routes = append(sender.Routes, n)
	}
	route, matched := narrowed.RouteOf(sender, cluster.Packet{Dst: e.Reply.Src, Protocol: cluster.Protocol(e.Original.Protocol), Port: e.Reply.SrcPort})
	return steering{matched: matched, chosen: route.VIPFor(plan.Pods[i]), pool: route.VIPs}
}

// matches reads the reply tuple, which has the real destination behind a Service.
func matches(d cluster.Destination, e *conntrack.Entry) bool {
	return d.Matches(e.Reply.Src, cluster.Protocol(e.Original.Protocol), e.Reply.SrcPort)
}

// version is the part of a route that decides about connections.
type version struct {
	vips         []netip.Addr
	destinations []cluster.Destination
}

func versionOf(r cluster.PlannedRoute) version { return version{r.VIPs, r.Destinations} }

func (v version) equal(other version) bool {
	return slices.Equal(v.vips, other.vips) && slices.EqualFunc(v.destinations, other.destinations, func(a, b cluster.Destination) bool {
		return a.CIDR == b.CIDR && slices.Equal(a.Except, b.Except) && slices.Equal(a.Ports, b.Ports)
	})
}
