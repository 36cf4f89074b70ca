package sourceroute

import (
	"cmp"
	"iter"
	"maps"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// Usually one shared routing table sends all VIPs' packets out by the right interface. This file decides when that is not enough,
// as with VIPs on several networks, and plans a routing table for each VIP.
//
// A VIP's router is the one that its option gateway= of --vip names (Host.ConfiguredRouters). Without that option, it is the next
// hop of the default route on the VIP's interface (Host.Routers). Host.Default is the interface of the host's default route.

// exit is the interface and the router of a VIP.
type exit struct {
	iface  string
	router netip.Addr
}

func (h Host) exit(vip netip.Addr) exit {
	iface := cmp.Or(h.Interfaces[vip], h.PendingInterfaces[vip])
	if router, configured := h.ConfiguredRouters[vip]; configured {
		return exit{iface, router}
	}
	return exit{iface, h.Routers[iface]}
}

// soleConfiguredRouter returns the router that gateway= names for an interface's VIPs, or the zero Addr if they have none or
// several.
func (h Host) soleConfiguredRouter(iface string) (sole netip.Addr) {
	for vip, router := range h.ConfiguredRouters {
		if iface == "" || h.Interfaces[vip] != iface {
			continue
		}
		if sole.IsValid() && sole != router {
			return netip.Addr{}
		}
		sole = router
	}
	return sole
}

// NeedVIPTables reports whether each VIP needs its own routing table, because the shared table cannot serve all VIPs. shared has
// the routes of that table.
//
// If the VIPs are on several networks, the answer is true whatever the EgressRoutes say. So one tenant's edit does not change how
// another tenant's packets are routed.
func NeedVIPTables(plan cluster.Plan, h Host, shared []Route) bool {
	exits := map[exit]bool{}
	// PendingInterfaces has the VIPs that this host cannot hold yet, because their interface is not ready.
	for vip, iface := range h.PendingInterfaces {
		// If the interface has no subnet yet, this host may take the VIP as soon as it gets one, before the tables are planned
		// again. Until then, only a table of its own keeps the VIP's packets from leaving by another interface.
		if iface != h.Default && len(h.Subnets[iface]) == 0 {
			return true
		}
		exits[h.exit(vip)] = true
	}
	for vip := range h.Interfaces {
		// A VIP without an interface ("") may leave by any. It counts only if there are shared routes, which would apply to it
		// too.
		if e := h.exit(vip); e.iface != "" || len(shared) > 0 {
			exits[e] = true
		}
	}
	if len(exits) > 1 {
		return true
	}
	// All VIPs have the same exit. If that is not the exit of the host's default route, the shared table fails in two cases:
	//   - the interface is the default route's, and only the router differs;
	//   - the shared table leaves some partners to the host's own routes.
	for e := range exits {
		hasOtherRouter := e.router.IsValid() && e != (exit{h.Default, h.Routers[h.Default]})
		if hasOtherRouter && (e.iface == h.Default || sharedTableOmitsPartners(plan)) {
			return true
		}
	}
	// The shared table also fails if the host's own routes reach a partner by the VIP's interface, but through another router
	// than that of gateway=. A partner in a subnet of that interface needs no router.
	for partner, e := range h.configuredExits(plan) {
		otherRouter := func(router netip.Addr) bool { return router != e.router }
		isOnLink := func() bool { return h.inSubnet(e.iface, netip.PrefixFrom(partner, partner.BitLen())) }
		if h.OutInterface(partner) == e.iface && !isOnLink() && slices.ContainsFunc(h.NextHops(partner), otherRouter) {
			return true
		}
	}
	return false
}

// MayLeaveByWrongInterface reports whether the host's own routes could send a VIP's packets out of another interface. Those
// routes apply whenever the shared table has no route for a packet, which happens in two cases:
//   - A connection lasts after its destination has been removed from the EgressRoute.
//   - The VIP's interface goes down.
//
// A table for each VIP would prevent that. But it adds ip rules that every packet of the host must pass, so a host with a single
// uplink does without.
func MayLeaveByWrongInterface(shared []Route, h Host) bool {
	for vip, iface := range h.Interfaces {
		// The host's routes can be wrong in three cases: the VIP has gateway=, it is not on the default route's interface, or
		// several interfaces have a router.
		mayBeMisrouted := h.ConfiguredRouters[vip].IsValid() || iface != h.Default || len(h.Routers) > 1
		if iface != "" && mayBeMisrouted {
			return true
		}
	}
	return len(shared) > 0
}

// configuredExits yields sample addresses of the destinations whose VIP has gateway=, each with that VIP's exit.
func (h Host) configuredExits(plan cluster.Plan) iter.Seq2[netip.Addr, exit] {
	return func(yield func(netip.Addr, exit) bool) {
		for _, r := range plan.RoutesByVIP() {
			if !h.ConfiguredRouters[r.VIP()].IsValid() || h.Interfaces[r.VIP()] == "" {
				continue
			}
			for _, d := range r.Destinations {
				for _, sample := range d.Samples() {
					if !yield(sample, h.exit(r.VIP())) {
						return
					}
				}
			}
		}
	}
}

// sharedTableOmitsPartners reports whether the shared table leaves a partner to the host's own routes. It does so in two cases:
//   - A CIDR that may connect to a VIP (a callback's From) contains addresses of the cluster.
//   - One destination excepts a CIDR that another contains. An example is 10.0.0.0/8 except 10.1.0.0/16, beside 10.0.0.0/12.
func sharedTableOmitsPartners(plan cluster.Plan) bool {
	lists, _ := cluster.CallerLists(plan.Callbacks)
	for _, c := range lists {
		if slices.ContainsFunc(c.From, func(from netip.Prefix) bool { return containsClusterAddr(plan, from) }) {
			return true
		}
	}
	var wide []cluster.Destination
	except := map[netip.Prefix]bool{}
	for _, r := range plan.Routes {
		for _, d := range r.Destinations {
			if !d.CIDR.IsSingleIP() {
				wide = append(wide, d)
			}
			for _, e := range d.Except {
				except[e] = true
			}
		}
	}
	for e := range except {
		if slices.ContainsFunc(wide, func(d cluster.Destination) bool { return d.CIDR.Bits() < e.Bits() && d.Contains(e.Addr()) }) {
			return true
		}
	}
	return false
}

// PlanVIPTable returns the routes for one VIP's own table, as if no other VIP had an EgressRoute. It also returns the
// destinations that cannot leave by the VIP's interface (Stray).
//
// The routes ignore a destination's except list, because the nftables rules have already dropped such packets. They also cover
// the addresses outside all destinations, because a connection can last after its destination has been removed.
func PlanVIPTable(vip netip.Addr, plan cluster.Plan, h Host) ([]Route, []Stray) {
	// If the VIP has no router, and is not on the default route's interface, it borrows the gateway= of the other VIPs on its
	// interface.
	if e := h.exit(vip); (!e.router.IsValid() || e.router.IsUnspecified()) && e.iface != h.Default {
		h.Routers = map[string]netip.Addr{e.iface: cmp.Or(h.soleConfiguredRouter(e.iface), e.router)}
	}
	hostWithOneVIP := h
	hostWithOneVIP.Interfaces = map[netip.Addr]string{vip: h.Interfaces[vip]}
	t, strays := planDestinations(plan, hostWithOneVIP)
	e := h.exit(vip)
	if !e.router.IsValid() {
		return nil, strays
	}
	// Give each stray a throw route, which is a Route without an Interface. It leaves the destination to the host's own routes.
	// The second argument of t.add is the interface that the packets will use.
	for _, s := range strays {
		t.add(Route{Dst: s.Dst}, s.OutInterface)
	}
	// If the host's default route does not suit the VIP, the table gets its own, and the routes to the interface's subnets.
	_, configured := h.ConfiguredRouters[vip]
	if configured || e.iface != h.Default {
		t.add(Route{Dst: defaultPrefix(vip), Interface: e.iface, Via: e.router}, e.iface)
		for _, p := range h.Subnets[e.iface] {
			t.add(Route{Dst: p.Masked(), Interface: e.iface}, e.iface)
		}
	}
	// Send the packets for the other VIPs' subnets to this VIP's router. The host's own routes would lead straight into them.
	if !configured {
		for _, other := range slices.Compact(slices.Sorted(maps.Values(h.Interfaces))) {
			for _, p := range h.Subnets[other] {
				if !slices.ContainsFunc(h.Subnets[e.iface], p.Overlaps) {
					t.add(Route{Dst: p.Masked(), Interface: e.iface, Via: e.router}, e.iface)
				}
			}
		}
	}
	// Give the host's own pods throw routes. With the sysctl src_valid_mark, the reverse-path filter looks their addresses up in
	// this table: see tunnel.Config.reversePathRule.
	for _, pod := range h.Pods {
		t.add(Route{Dst: netip.PrefixFrom(pod, pod.BitLen())}, "")
	}
	return withoutNeedlessThrows(t.routes), strays
}

// withoutNeedlessThrows keeps a throw route (one without an interface) only if a wider route of the table would otherwise match.
// The others would do harm in IPv6, where the fast path's lookup ends at a throw route (net/ipv6/fib6_rules.c,
// fib6_rule_action_alt).
func withoutNeedlessThrows(routes []Route) []Route {
	wide := slices.DeleteFunc(slices.Clone(routes), func(w Route) bool { return w.Interface == "" || w.Dst.IsSingleIP() })
	return slices.DeleteFunc(routes, func(w Route) bool {
		isWider := func(wider Route) bool { return wider.Dst.Bits() < w.Dst.Bits() && wider.Dst.Overlaps(w.Dst) }
		return w.Interface == "" && !slices.ContainsFunc(wide, isWider)
	})
}

func defaultPrefix(family netip.Addr) netip.Prefix { return netip.PrefixFrom(family, 0).Masked() }
