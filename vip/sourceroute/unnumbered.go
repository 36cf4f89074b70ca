package sourceroute

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// An unnumbered interface has no IPv4 address. Even a loose reverse-path filter accepts a packet there only if the route back to
// its source uses that interface. On all other interfaces, any route will do. So the routing table that all VIPs share routes
// everything but the pods through the unnumbered interface. If there are several such interfaces, each gets the destinations of
// its own VIPs.

// ThroughUnnumbered returns the shared table's routes for a host with unnumbered interfaces, whose names are in unnumbered.
//
// It also returns the VIPs on the interface that gets the table's default route. Routes gives each of them an ip rule "from VIP",
// so that the reverse-path filter uses the table for packets to that VIP. VIPs on other interfaces need their own tables.
func ThroughUnnumbered(plan cluster.Plan, h Host, unnumbered []string, podRanges []netip.Prefix) (routes []Route, vips []netip.Addr) {
	// The first route to a destination wins, so the first VIP gets the default route. The VIPs of EgressRoutes to 0.0.0.0/0 go
	// first.
	var defaultRouteVIPs []netip.Addr
	for _, r := range plan.Routes {
		if slices.ContainsFunc(r.Destinations, func(d cluster.Destination) bool { return d.CIDR.Bits() == 0 }) {
			defaultRouteVIPs = append(defaultRouteVIPs, r.VIPs...)
		}
	}
	t := &table{outIfaces: map[netip.Prefix]string{}}
	for _, vip := range slices.Concat(defaultRouteVIPs, plan.VIPs, slices.SortedFunc(maps.Keys(h.Interfaces), netip.Addr.Compare)) {
		if !slices.Contains(unnumbered, h.Interfaces[vip]) || slices.Contains(vips, vip) {
			continue
		}
		vips = append(vips, vip)
		vipRoutes, _ := PlanVIPTable(vip, plan, h)
		for _, w := range vipRoutes {
			t.add(w, w.Interface)
		}
	}
	if len(t.routes) == 0 {
		return nil, nil
	}
	// Leave the pods' CIDRs to the host's own routes, by throw routes. Skip a CIDR that also contains a node's address (Peers).
	for _, pods := range podRanges {
		if pods.Addr().Is4() && !slices.ContainsFunc(plan.Peers, pods.Contains) {
			t.add(Route{Dst: pods.Masked()}, "")
		}
	}
	// t.outIfaces has the interface of each destination. Keep only the VIPs on the default route's interface.
	leavesElsewhere := func(vip netip.Addr) bool { return h.Interfaces[vip] != t.outIfaces[defaultPrefix(vip)] }
	return t.routes, slices.DeleteFunc(vips, leavesElsewhere)
}
