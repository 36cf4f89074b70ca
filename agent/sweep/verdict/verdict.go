// Package verdict decides what a change of the plan (the routes and the pods that they select) does to a connection on the pod's
// node. It uses no clock and no I/O. The table "What an edit does to open connections" in docs/reference/egressroute.md has the
// same rules for users.
//
// A connection's first packet chooses its VIP, and the ct mark pins that choice. The holder "admits" a connection if a route
// allows it, and then creates a conntrack entry. It does not check later packets, so an answered connection outlasts most edits.
// But a holder drops what it does not admit, and sends no reset. So three kinds of connection would hang without the agent:
//
//   - An unanswered connection. It may have reached the holder only after the edit, and each retransmission has the same ct mark.
//   - A connection of a deleted route. The gateways delete its entry, unless another route admits it at that moment. They create
//     the entry again only if the current plan allows it.
//   - A connection that the current plan would not admit, once the holder loses its entry. A reboot or a shorter timeout can
//     cause that.
//
// The agent ends a TCP connection through a VIP with a reset, and never by deleting the node's entry. Without that entry, the
// next packet would go to another VIP, whose holder may still have an entry with the old VIP and would drop the packet.
package verdict

import (
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/tunnel"
)

// Verdict is what the agent does to a conntrack entry.
type Verdict string

// The verdicts.
const (
	Keep   Verdict = "keep"
	Delete Verdict = "delete" // the next packet is classified again
	Reset  Verdict = "reset"  // the pod gets a TCP reset
	Prompt Verdict = "prompt" // the pod is made to send an ACK, from which the holder creates its entry again
	Ask    Verdict = "ask"    // the agent asks whether the holder has an entry; if not, IfLost gives the verdict
)

// Change is the difference between the last check of the node's connections (a sweep) and now.
type Change struct {
	Before, After cluster.Plan
	// Owners maps each pod address of the node to its pod. FormerOwners has the pods that have lost an address, and is nil in
	// the first sweep.
	Owners, FormerOwners cluster.Owners
	// Replaced has the addresses that another pod had in the previous agent's saved view. Only the first sweep has it.
	Replaced map[netip.Addr]bool
	// PolicyRoutes has the node's policy routing for each VIP, by the VIP's mark. That includes the VIPs that no EgressRoute has
	// any more, but that still have connections.
	PolicyRoutes map[uint32]tunnel.PolicyRoute
	// MarkOf returns the agent's bits of an entry's ct mark, or 0. The agent resets a connection by setting those bits to
	// ResetMark: the node then answers the connection's next packet with a TCP reset.
	MarkOf    func(*conntrack.Entry) uint32
	ResetMark uint32
	Routes    *History // the routes that the node's pods have had
	// Permissions says which namespaces each route of After excludes.
	Permissions cluster.Permissions
}

// Of returns the verdict on an entry of conntrack zone 0.
func Of(c *Change, e *conntrack.Entry) Verdict {
	mark := c.MarkOf(e)
	if mark == 0 {
		return ofUnsteered(c, e)
	}
	policyRoute, hasPolicyRoute := c.PolicyRoutes[mark]
	_, outbound := c.Owners[e.Original.Src]
	// The entry does not say which EgressRoute has admitted the connection. The candidates are the pod's present and former
	// routes with its VIP and destination. from has a flag for each state that some candidate is in: deleted, existing, or
	// missing only for a moment so far (mayReturn). All flags are false if the pod has lost no route.
	from := c.Routes.candidatesFor(e, policyRoute.VIP)
	switch {
	case c.PodGone(e), c.inherited(e, policyRoute.VIP):
		return Delete
	case mark == c.ResetMark:
		return Keep
	case !hasPolicyRoute && outbound: // the node no longer knows the connection's VIP
		return resetOrDelete(e)
	case !hasPolicyRoute, policyRoute.Gone && !isTCP(e): // Gone: no gateway has the VIP; nftables resets its TCP connections
		return Delete
	case outbound && (c.revoked(e, policyRoute.VIP) || c.Routes.lostSelection(e, policyRoute.VIP)):
		return resetOrDelete(e)
	case !outbound, from.mayReturn: // an inbound connection, or its route is missing and may return in a moment
		return Keep
	case !answered(e) && steeringOf(c.After, e).chosen != policyRoute.VIP: // a new attempt would use another VIP, or none
		return resetOrDelete(e)
	case !from.deleted && (from.existing || !from.anyRouteDeleted):
		// No deletion of a route can have removed the holder's entry. It is not enough that no candidate is deleted, because the
		// history of routes may be incomplete. A candidate must also exist, or the pod must have lost no route at all.
		return Keep
	}
	// From here on, the holder may have deleted its entry together with a route. It surely has if all candidates are deleted.
	// planAdmits means that the route which matches the connection in the new plan has its VIP among the route's VIPs (pool).
	// The holder would then create the entry again.
	onlyDeletedRoutes := from.deleted && !from.existing
	switch planAdmits := slices.Contains(steeringOf(c.After, e).pool, policyRoute.VIP); {
	case planAdmits && !e.Open(): // not an established TCP connection
		return Keep
	case planAdmits && e.Promptable():
		return Prompt
	// Ask if the plan admits the connection, but a further prompt could do harm (see IfLost). Also ask if the plan does not
	// admit an open connection, but the holder may still have its entry.
	case planAdmits, e.Open() && !onlyDeletedRoutes:
		return Ask
	}
	return resetOrDelete(e) // no route admits it: reset TCP, and let any other flow start again
}

// DependsOnHolderEntry reports whether a pod's outbound connection would hang if the holder lost its entry, because the plan
// would not admit it at its VIP again. That concerns open TCP connections, and the answered flows of other protocols.
func DependsOnHolderEntry(c *Change, e *conntrack.Entry) bool {
	policyRoute, hasPolicyRoute := c.PolicyRoutes[c.MarkOf(e)]
	_, outbound := c.Owners[e.Original.Src]
	isSteered := hasPolicyRoute && !policyRoute.Gone && outbound
	isLive := e.Open() || (!isTCP(e) && answered(e))
	return isSteered && isLive && !slices.Contains(steeringOf(c.After, e).pool, policyRoute.VIP)
}

func isTCP(e *conntrack.Entry) bool { return e.Original.Protocol == unix.IPPROTO_TCP }

// IfLost returns the verdict on a connection for which the holder has no entry.
//
// Usually a connection is prompted at most twice in a row (Entry.Promptable), because a firewall may take a third equal ACK for a
// retransmission, and shorten its timeout. IfLost ignores that limit: without the prompt, the connection hangs.
func IfLost(c *Change, e *conntrack.Entry) Verdict {
	policyRoute, hasPolicyRoute := c.PolicyRoutes[c.MarkOf(e)]
	switch {
	case !hasPolicyRoute, c.Routes.candidatesFor(e, policyRoute.VIP).mayReturn:
		return Keep
	case !isTCP(e) && DependsOnHolderEntry(c, e):
		return Delete
	case !e.Open():
		return Keep
	case slices.Contains(steeringOf(c.After, e).pool, policyRoute.VIP):
		return Prompt
	}
	return Reset
}

// revoked reports whether the pod's namespace has lost its permission for the connection. It is true if the connection has
// candidate routes, and all of them now exclude the namespace.
func (c *Change) revoked(e *conntrack.Entry, vip netip.Addr) (excluded bool) {
	for _, name := range c.Routes.routesOfPod[e.Original.Src] {
		if c.Routes.routes[name].mayHaveAllowed(e, vip) {
			if excluded = c.Permissions.Excludes(name, c.Owners[e.Original.Src]); !excluded {
				return false
			}
		}
	}
	return excluded
}

// ofUnsteered returns the verdict on a connection that does not go through a VIP.
func ofUnsteered(c *Change, e *conntrack.Entry) Verdict {
	switch {
	case !answered(e) && steeringOf(c.After, e).matched && !steeringOf(c.Before, e).matched:
		// A route has begun to match this unanswered connection.
		return Delete // it would keep the node's IP for as long as the pod keeps trying
	case c.FormerOwners != nil && c.PodGone(e) && c.After.MatchesAnyRoute(e.Reply.Src, cluster.Protocol(e.Original.Protocol), e.Reply.SrcPort):
		// The pod is gone, and some route has its destination. The next pod with this address could reuse the entry, and so
		// bypass the VIP. The first sweep (FormerOwners is nil) keeps such entries, because it cannot tell a former pod's address
		// from one of the host's.
		return Delete
	}
	return Keep
}

// resetOrDelete resets a TCP connection, and lets any other flow start again.
func resetOrDelete(e *conntrack.Entry) Verdict {
	if isTCP(e) && !e.Over() {
		return Reset
	}
	return Delete
}

func answered(e *conntrack.Entry) bool { return e.Status&conntrack.SeenReply != 0 }

// PodGone reports whether a connection's pod is gone. The pod is the source or, for a callback (an inbound connection), the end
// that replies. The other end is never a pod.
func (c *Change) PodGone(e *conntrack.Entry) bool {
	from := c.Owners.OwnershipEnded(c.FormerOwners, e.Original.Src)
	to := c.Owners.OwnershipEnded(c.FormerOwners, e.Reply.Src)
	if c.FormerOwners == nil { // first sweep: the pod is gone if neither end is a current pod
		return from && to
	}
	return from || to
}

// inherited reports whether a connection through the VIP may be that of a pod which lost its address while the agent was down.
//
// The new pod may have opened it instead, if the old rules have steered that pod too. So an open TCP connection stays if the plan
// gives the new pod that VIP, or if it is inbound: the gateways delete the former pod's entry, without which it gets no packet.
func (c *Change) inherited(e *conntrack.Entry, vip netip.Addr) bool {
	if c.Replaced[e.Reply.Src] {
		return !e.Open()
	}
	return c.Replaced[e.Original.Src] && (!e.Open() || !slices.Contains(steeringOf(c.After, e).pool, vip))
}

// AffectedPods returns the addresses of the pods whose new connections the change may send to another VIP, or to none.
func (c *Change) AffectedPods() []netip.Addr {
	before := make(map[string]routeVersion, len(c.Before.Routes))
	for _, r := range c.Before.Routes {
		before[r.Name] = versionOf(r)
	}
	edited := make([]bool, len(c.After.Routes))
	for i, r := range c.After.Routes {
		edited[i] = r.Pods > 0 && !versionOf(r).equal(before[r.Name])
	}
	pods := slices.Concat(c.After.Rerouted(c.Before), c.Before.Rerouted(c.After)) // the pods that have gained or lost a route
	for i := range c.After.Pods {
		if pod := &c.After.Pods[i]; slices.ContainsFunc(pod.Routes, func(r int) bool { return edited[r] }) {
			pods = append(pods, pod.Addr)
		}
	}
	return pods
}
