package sourceroute

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// This file plans a gateway's shared routing table, which all VIPs use. Its kernel routes (type Route) make a packet to an
// EgressRoute's destination leave by the interface of that EgressRoute's VIP. For example, if the VIP is on eth1 and the host's
// default route uses eth0, the table routes the destination via eth1's router. A Route without an Interface leaves the choice to
// the host's own routes.

// Host is what is known of the gateway's host in one address family.
type Host struct {
	// Interfaces are the interfaces of the VIPs that the host may hold. The value is "" for a routed (BGP or cloud) VIP that may
	// use any interface.
	Interfaces map[netip.Addr]string
	// PendingInterfaces are the interfaces that --vip names for the VIPs that the host cannot hold yet. They matter because, once
	// such an interface appears, the gateway may get its VIP before the tables are planned again.
	PendingInterfaces map[netip.Addr]string
	// ConfiguredRouters are the next hops from the option gateway= of --vip, by VIP. They take precedence over the host's own
	// routes.
	ConfiguredRouters map[netip.Addr]netip.Addr
	// Routers by interface: the next hop of the interface's own default route, or the unspecified address if it has none.
	Routers map[string]netip.Addr
	// Subnets are the directly connected subnets, by interface.
	Subnets map[string][]netip.Prefix
	// Default is the interface of the host's default route, or "".
	Default string
	// Pods are the addresses of the host's own pods.
	Pods []netip.Addr
	// OutInterface returns the interface by which the host itself sends to an address, or "" if it has no route.
	OutInterface func(netip.Addr) string
	// NextHops returns the routers by which the host itself sends to an address. The zero Addr means on the link.
	NextHops func(netip.Addr) []netip.Addr
	// HasRouteWithin reports whether the host has a route to a part of a CIDR.
	HasRouteWithin func(netip.Prefix) bool
}

// inSubnet reports whether one of the interface's subnets contains the whole range.
func (h Host) inSubnet(iface string, dst netip.Prefix) bool {
	containsDst := func(p netip.Prefix) bool { return p.Bits() <= dst.Bits() && p.Contains(dst.Addr()) }
	return slices.ContainsFunc(h.Subnets[iface], containsDst)
}

// Stray is a destination whose packets do not leave by the VIP's interface, because no kernel route to it can use that interface.
// OutInterface is the interface that they use instead, or "" if the host has no route to the destination.
type Stray struct {
	Route        string // the EgressRoute's name
	VIP          netip.Addr
	Interface    string // of the VIP
	Dst          netip.Prefix
	OutInterface string
	// The next two concern a Dst to which the host has no route. PartlyRoutable is true if the host does have routes to a part of
	// Dst, and to other destinations of the EgressRoute. The gap may then be intended.
	PartlyRoutable bool
	NoneRoutable   bool // the host has no route to any part of any destination of the EgressRoute
}

// Plan returns the shared table's kernel routes in one address family. They lead to the EgressRoutes' destinations, and then to
// the clients of inbound connections (see callerRoutes). If two EgressRoutes have the same destination, the first by precedence
// decides. If the host's own routes already use the right interfaces, Plan returns none.
func Plan(plan cluster.Plan, h Host) ([]Route, []Stray) {
	t, strays := planDestinations(plan, h)
	if !slices.ContainsFunc(t.routes, func(kernelRoute Route) bool { return kernelRoute.Interface != "" }) {
		return nil, strays
	}
	// Leave the destinations' exceptions, and the cluster's own CIDRs (plan.Excluded), to the host's own routes.
	for _, e := range slices.Concat(t.except, plan.Excluded) {
		t.add(Route{Dst: e.Masked()}, "")
	}
	return t.routes, strays
}

// table collects the first kernel route to each destination.
type table struct {
	routes    []Route
	outIfaces map[netip.Prefix]string // the interface that each destination leaves by
	except    []netip.Prefix          // the CIDRs that the destinations exclude
}

// add adds a route unless its destination has one. outIface is the interface that its packets use.
func (t *table) add(kernelRoute Route, outIface string) {
	if _, alreadyPlanned := t.outIfaces[kernelRoute.Dst]; !alreadyPlanned {
		t.outIfaces[kernelRoute.Dst] = outIface
		t.routes = append(t.routes, kernelRoute)
	}
}

// planDestinations plans the routes to the destinations, and to the inbound clients, of the VIPs in h.Interfaces.
func planDestinations(plan cluster.Plan, h Host) (t *table, strays []Stray) {
	t = &table{outIfaces: map[netip.Prefix]string{}}
	routes := plan.RoutesByVIP() // an EgressRoute with several VIPs appears once for each
	for i, r := range slices.Concat(routes, callerRoutes(plan, routes)) {
		iface, holdable := h.Interfaces[r.VIP()]
		if !holdable {
			continue
		}
		router, hasConfiguredRouter := h.ConfiguredRouters[r.VIP()]
		if !hasConfiguredRouter {
			router = h.Routers[iface]
		}
		var unroutable []netip.Prefix
		for _, d := range r.Destinations {
			dst := d.CIDR.Masked()
			if iface != "" {
				t.except = append(t.except, d.Except...)
			}
			outIface, alreadyPlanned := t.outIfaces[dst] // by an earlier EgressRoute
			for _, sample := range d.Samples() {         // one or two addresses of the CIDR
				if !alreadyPlanned && outIface == "" {
					outIface = h.OutInterface(sample)
				}
			}
			switch {
			case outIface == "" && !hasConfiguredRouter: // neither the host nor gateway= of --vip gives a route
				unroutable = append(unroutable, dst)
			case iface == "": // the VIP may use any interface, so the host's own routes decide
			case outIface == iface && (alreadyPlanned || !hasConfiguredRouter):
				// dst already leaves by the right interface. This entry only keeps our route to a wider CIDR from diverting it.
				t.add(Route{Dst: dst}, outIface)
			case alreadyPlanned || !router.IsValid(): // the wrong interface, and no route of ours can correct that
				strays = append(strays, Stray{Route: r.Name, VIP: r.VIP(), Interface: iface, Dst: dst, OutInterface: outIface})
				t.add(Route{Dst: dst}, outIface)
			case h.inSubnet(iface, dst): // send directly: a stateful router would not see the replies
				t.add(Route{Dst: dst, Interface: iface}, iface)
			default:
				t.add(Route{Dst: dst, Interface: iface, Via: router}, iface)
				// The interface's own subnets inside dst must not go via the router either.
				for _, p := range h.Subnets[iface] {
					if dst.Bits() <= p.Bits() && dst.Contains(p.Addr()) {
						t.add(Route{Dst: p.Masked(), Interface: iface}, iface)
					}
				}
			}
		}
		// An EgressRoute is NoneRoutable if the host has no route even to a part of any of its destinations. From i ==
		// len(routes) on, r is one of callerRoutes, and those are never NoneRoutable.
		noneRoutable := i < len(routes) && len(unroutable) == len(r.Destinations) &&
			!slices.ContainsFunc(unroutable, func(dst netip.Prefix) bool { return !dst.IsSingleIP() && h.HasRouteWithin(dst) })
		for _, dst := range unroutable {
			isRange := dst.Bits() > 0 && !dst.IsSingleIP()
			partlyRoutable := len(unroutable) < len(r.Destinations) && isRange && h.HasRouteWithin(dst)
			strays = append(strays, Stray{
				Route: r.Name, VIP: r.VIP(), Interface: iface, Dst: dst, PartlyRoutable: partlyRoutable, NoneRoutable: noneRoutable,
			})
		}
	}
	return t, strays
}

// callerRoutes returns pseudo EgressRoutes whose destinations are the clients of inbound connections (the "callers" of a route's
// callbacks), so that the pods' replies leave by the VIP's interface too. It leaves out the clients that are destinations of the
// route already.
//
// It also leaves out a CIDR that contains a pod or a node. Packets for this host's own pods come out of the tunnel too, and such
// a route would send them out of the VIP's interface.
func callerRoutes(plan cluster.Plan, routes []cluster.PlannedRoute) (replyRoutes []cluster.PlannedRoute) {
	lists, _ := cluster.CallerLists(plan.Callbacks)
	for _, r := range routes {
		covered := map[netip.Prefix]bool{}
		for _, d := range r.Destinations {
			covered[d.CIDR.Masked()] = true
		}
		replyRoute := cluster.PlannedRoute{Name: r.Name, VIPs: r.VIPs}
		for _, c := range lists {
			if c.VIP != r.VIP() {
				continue
			}
			for _, from := range c.From {
				if c.RouteAllowing(from) == r.ID && !covered[from.Masked()] && !containsClusterAddr(plan, from) {
					covered[from.Masked()] = true
					replyRoute.Destinations = append(replyRoute.Destinations, cluster.Destination{CIDR: from})
				}
			}
		}
		if len(replyRoute.Destinations) > 0 {
			replyRoutes = append(replyRoutes, replyRoute)
		}
	}
	return replyRoutes
}

// containsClusterAddr reports whether the CIDR contains a pod (plan.Members, sorted) or a node (plan.Peers).
func containsClusterAddr(plan cluster.Plan, from netip.Prefix) bool {
	byAddr := func(m cluster.Member, a netip.Addr) int { return m.Addr.Compare(a) }
	i, _ := slices.BinarySearchFunc(plan.Members, from.Masked().Addr(), byAddr)
	return i < len(plan.Members) && from.Contains(plan.Members[i].Addr) || slices.ContainsFunc(plan.Peers, from.Contains)
}

// To returns the interface by which the routes send to an address, or "" if the host's own routes decide.
func To(routes []Route, dst netip.Addr) string {
	longest, iface := -1, ""
	for _, kernelRoute := range routes {
		if kernelRoute.Dst.Contains(dst) && kernelRoute.Dst.Bits() > longest {
			longest, iface = kernelRoute.Dst.Bits(), kernelRoute.Interface
		}
	}
	return iface
}

// Lost returns the earlier routes with an interface whose destination has no route now.
func Lost(earlier, now []Route) []Route {
	has := make(map[netip.Prefix]bool, len(now))
	for _, kernelRoute := range now {
		has[kernelRoute.Dst] = true
	}
	isNotLost := func(kernelRoute Route) bool { return kernelRoute.Interface == "" || has[kernelRoute.Dst] }
	return slices.DeleteFunc(slices.Clone(earlier), isNotLost)
}
