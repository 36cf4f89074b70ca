package cluster

import (
	"net/netip"
	"slices"
	"sort"

	"github.com/sallyport/sallyport/internal/inet"
)

// A gateway's conntrack entry carries the ID of the route that allowed the connection. If that route is deleted, for example in
// a rename, the connection passes to its "successor": the route that would allow it now, with the same egress IP.

// Connection is an open connection through a VIP.
type Connection struct {
	Protocol Protocol
	From     netip.Addr
	To       netip.AddrPort
	EgressIP netip.Addr // the source that the partner sees; zero for an inbound connection (callback)
}

// Successor returns the ID of the route that would allow the connection now. If exists is false, id has no meaning.
func (p Plan) Successor(c Connection) (id uint16, exists bool) {
	if c.EgressIP.IsValid() {
		pod, route, _ := p.RouteFrom(c.From, Packet{Dst: c.To.Addr(), Protocol: c.Protocol, Port: c.To.Port()})
		// Disputed means that two different pods report the address. Gateways serve neither.
		return route.ID, !pod.Disputed && slices.Contains(route.EgressIPs(), c.EgressIP)
	}
	if callback := callbackAt(p.Callbacks, c.Protocol, c.To); callback != nil {
		// callback.From lists the CIDRs that may connect. callers is the one that contains the client.
		callers, allowed := rangeOf(c.From, callback.From)
		return callback.RouteAllowing(callers), allowed
	}
	return 0, false
}

// RouteFrom returns the pod with the address from, and the route that matches its packet. The returned route has only the VIPs of
// the address's family, and only the destinations that match.
//
// It is a variant of Plan.RouteOf that is cheap enough to call for every conntrack entry. Unlike RouteOf, it ignores
// Plan.Excluded, the cluster's own CIDRs.
func (p Plan) RouteFrom(from netip.Addr, packet Packet) (pod PlannedPod, route PlannedRoute, matched bool) {
	i := sort.Search(len(p.Pods), func(i int) bool { return !p.Pods[i].Addr.Less(from) })
	if i == len(p.Pods) || p.Pods[i].Addr != from {
		return pod, route, false
	}
	// RouteOf is slow because it sorts all destinations of the pod. So give it a small plan, with only those that match.
	var narrowed Plan
	var sender PlannedPod
	for n, r := range p.Pods[i].Routes {
		narrowedRoute := p.Routes[r].Pool(inet.FamilyOf(from)) // a copy with only the VIPs of that family
		narrowedRoute.Destinations = nil
		for _, d := range p.Routes[r].Destinations {
			if d.Matches(packet.Dst, packet.Protocol, packet.Port) {
				narrowedRoute.Destinations = append(narrowedRoute.Destinations, d)
			}
		}
		narrowed.Routes = append(narrowed.Routes, narrowedRoute)
		sender.Routes = append(sender.Routes, n)
	}
	route, matched = narrowed.RouteOf(sender, packet)
	return p.Pods[i], route, matched
}
