package sweep

import (
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/snat"
)

// A sweep is one pass over the gateway's conntrack entries after the plan (the routes with their pods' addresses) has changed. It
// ends the connections that the new plan no longer allows. Each entry has its route's ID in its ct mark. A callback is an inbound
// connection to a VIP.
//
// verdict is what a sweep does to one entry.
type verdict string

const (
	keep     verdict = "keep"
	renumber verdict = "renumber" // the entry gets its route's new ID, or the ID of another route that now admits it
	deselect verdict = "deselect" // it stays, and a grace begins, because its route does not select its pod
	end      verdict = "end"      // it is deleted, because its pod or VIP is gone, or its inbound caller is no longer allowed
	restart  verdict = "restart"  // it is deleted, so that the rules judge the connection's next packet as a new one
	evict    verdict = "evict"    // like restart, but TCP is reset, because its egress IP has passed to another tenant
	orphan   verdict = "orphan"   // it is deleted because its route is, but it is remembered in case the route returns
)

// Change is the difference between the last sweep and now.
type Change struct {
	Zone uint16       // the gateway's conntrack zone
	VIPs []netip.Addr // of this gateway

	Before, After cluster.Plan
	// Owners maps each pod address to the pod that has it now. Former has the addresses that have lost their pod since the last
	// sweep, each with that pod. Former is nil only in a process's first sweep, which checks the entries of an earlier process.
	Owners, Former cluster.Owners
	ChangedIDs     cluster.Renumbering             // the route IDs that have changed, or whose route is deleted
	Readdressed    map[uint16]cluster.PlannedRoute // the routes whose addresses in blocks are new, by ID
	Permissions    cluster.Permissions             // which namespaces each route excludes
	MayRevoke      bool                            // a namespace may have lost the permission to use a route
	// Abandoned is the ct mark of entries that the sweep must delete. The gateway's rules put it on the old entry of a UDP flow
	// that its node now sends to another VIP. It is nil if no entry has got the mark since the last sweep.
	Abandoned *netfilter.Masked
	// Replaced has the addresses that another pod had in the earlier process's saved view. Only the first sweep has it.
	Replaced map[netip.Addr]bool

	Deselected cluster.Deselections // the pods that a route has stopped selecting
	Search     bool                 // the sweep looks for the connections of such pods that Deselected lacks
	Now        time.Time

	blockUsers blockUsers
}

// podGone reports whether the pod that had the address at the last sweep, or under the earlier process, has lost it.
func (c *Change) podGone(addr netip.Addr) bool {
	return c.Owners.OwnershipEnded(c.Former, addr) || c.Replaced[addr]
}

// concernsAllPods reports whether the change can end connections of any pod, and not only those of the pods that have changed.
func (c *Change) concernsAllPods() bool {
	mustSearch := c.Former == nil || c.Search || c.MayRevoke
	routesChanged := c.Abandoned != nil || len(c.ChangedIDs)+len(c.Readdressed) > 0
	return mustSearch || routesChanged || !cluster.AllowSameConnections(c.Before.Callbacks, c.After.Callbacks)
}

// verdictFunc returns a pure function that gives an entry its verdict and its route's ID. In a cloud, the kernel may SNAT to a
// private address that the cloud maps to the VIP. The caller must first replace that address in the entry with the VIP.
func (c *Change) verdictFunc() func(*conntrack.Entry) (verdict, uint16) {
	names := c.routeNames()
	mayRevoke := c.MayRevoke || c.Former == nil
	return func(e *conntrack.Entry) (verdict, uint16) {
		// Find the present ID of the entry's route. If that route is deleted, or revoked, Successor looks for another route that
		// allows the connection.
		route, hasRoute := c.ChangedIDs.Follow(snat.RouteOf(e.Mark))
		if !hasRoute {
			route, hasRoute = c.After.Successor(connectionOf(e))
		}
		name, exists := names[route]
		outbound := hasRoute && exists && !e.Callback()
		// revoked means that the entry's route now excludes the pod's namespace, or has not selected the pod for the whole grace.
		deselected := outbound && c.Deselected.Has(e.Pod(), name)
		excluded := outbound && mayRevoke && c.Permissions.Excludes(name, c.Owners[e.Pod()])
		revoked := excluded || (deselected && !c.Deselected.InGrace(e.Pod(), name, c.Now))
		if revoked || deselected {
			if successor, allowed := c.After.Successor(connectionOf(e)); allowed {
				route = successor
			} else if revoked {
				hasRoute = false
			}
		}
		isDeselected := func() bool { return !c.After.Selects(name, e.Pod()) && c.Owners[e.Pod()] != cluster.Owner{} }
		switch {
		case e.Zone != c.Zone: // not the gateway's entry
		case revoked && !hasRoute, blocksServiceCaller(c.After.Callbacks, e), c.abandoned(e), hasRemovedSource(e, c.Readdressed[route]):
			return restart, route
		case !hasRoute:
			return orphan, route
		case c.podGone(e.Pod()), c.hasRemovedVIP(e), c.callerRevoked(e, route):
			return end, route
		case outbound && c.passedToAnotherTenant(e.VIP(), e.Pod()):
			return evict, route
		case route != snat.RouteOf(e.Mark):
			return renumber, route
		case c.Search && outbound && isDeselected():
			return deselect, route
		}
		return keep, route
	}
}

// routeNames returns the names of the present routes, by ID.
func (c *Change) routeNames() map[uint16]string {
	names := make(map[uint16]string, len(c.After.Routes))
	for i := range c.After.Routes {
		names[c.After.Routes[i].ID] = c.After.Routes[i].Name
	}
	return names
}

func (c *Change) abandoned(e *conntrack.Entry) bool {
	return c.Abandoned != nil && e.Mark&c.Abandoned.Mask == c.Abandoned.Value
}

// hasRemovedVIP reports whether the entry's VIP was removed from --vip. The rules refuse such an entry's packets. A change of
// --vip takes a restart, so only the first sweep checks it. If the entry is SNATed to an address of a block (a CIDR of further
// egress IPs), Blocks.VIP gives the block's VIP.
func (c *Change) hasRemovedVIP(e *conntrack.Entry) bool {
	return c.Former == nil && !slices.Contains(c.VIPs, c.After.Blocks.VIP(e.VIP()))
}

// callerRevoked reports whether a callback's caller is no longer allowed, or its port has another Service or none.
func (c *Change) callerRevoked(e *conntrack.Entry, route uint16) bool {
	if !e.Callback() {
		return false
	}
	o := e.Original
	serviceIn := func(p cluster.Plan, route uint16) string {
		return p.ServiceForEstablished(route, cluster.Protocol(o.Protocol), o.Src, netip.AddrPortFrom(o.Dst, o.DstPort))
	}
	before, now := serviceIn(c.Before, snat.RouteOf(e.Mark)), serviceIn(c.After, route)
	return now == "" || before != "" && before != now
}

func connectionOf(e *conntrack.Entry) cluster.Connection {
	o := e.Original
	c := cluster.Connection{Protocol: cluster.Protocol(o.Protocol), From: o.Src, To: netip.AddrPortFrom(o.Dst, o.DstPort)}
	if !e.Callback() {
		c.EgressIP = e.VIP()
	}
	return c
}

// blocksServiceCaller reports whether a UDP entry keeps a caller's datagrams from reaching a Service on a VIP, say at
// 192.0.2.10:5060. There are two cases:
//   - A callback to that port is still DNATed to a pod that is no longer an endpoint.
//   - An outbound flow was SNATed to 192.0.2.10:5060, so the caller's datagrams count as its replies.
func blocksServiceCaller(callbacks []cluster.PlannedCallback, e *conntrack.Entry) bool {
	o, r, protocol := e.Original, e.Reply, cluster.Protocol(e.Original.Protocol)
	if e.Callback() {
		return cluster.HasStaleEndpoint(callbacks, protocol, netip.AddrPortFrom(o.Dst, o.DstPort), netip.AddrPortFrom(r.Src, r.SrcPort))
	}
	at := netip.AddrPortFrom(r.Dst, r.DstPort)
	isStale := cluster.HasStaleEndpoint(callbacks, protocol, at, netip.AddrPortFrom(o.Src, o.SrcPort))
	return isStale && cluster.ServiceFor(callbacks, protocol, o.Dst, at) != ""
}

// hasRemovedSource reports whether an unanswered UDP flow is SNATed to an egress IP that its route r no longer has. Such a flow
// may never end by itself. If a route changes its VIP, the pod's agent ends the flow. But the agent does not if the route only
// changes to another address of the same VIP's block. If the route's egress IPs are unchanged, the caller passes the zero r.
func hasRemovedSource(e *conntrack.Entry, r cluster.PlannedRoute) bool {
	isUnansweredUDP := cluster.Protocol(e.Original.Protocol) == cluster.UDP && e.Status&conntrack.SeenReply == 0
	return r.Name != "" && isUnansweredUDP && !slices.Contains(r.EgressIPs(), e.VIP())
}
