package agent

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/agent/ctmark"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/internal/inet"
)

// hairpins tracks hairpin connections: those from this node's pods to a callback. A callback is a port of a VIP that a
// LoadBalancer Service answers. The node DNATs these connections itself, without a gateway.
type hairpins struct {
	node      string
	podRanges []netip.Prefix
	markOf    ctmark.Reader             // returns 0 for a connection that the agent has not marked for a gateway
	allowed   []cluster.PlannedCallback // as of the last call of endDisallowed
}

// endDisallowed deletes the conntrack entries of the hairpin connections that the new cluster state no longer allows. A gateway
// does the same for external clients.
func (h *hairpins) endDisallowed(snap cluster.Snapshot, pods []cluster.Pod, plan cluster.Plan) error {
	before := h.allowed
	// If a Service has moved to another VIP, its open connections at the former VIP may stay.
	now := cluster.WithFormerVIPs(before, h.allowedCallbacks(snap, pods, plan))
	// Only UDP flows end when their endpoint leaves the Service (see hairpinEnded), so other endpoints do not matter here.
	sameEndpoints := func(a, b cluster.PlannedCallback) bool {
		return a.Protocol != cluster.UDP || slices.Equal(a.Pods, b.Pods)
	}
	if !cluster.AllowSameConnections(before, now) || !slices.EqualFunc(before, now, sameEndpoints) {
		hasEnded := func(e *conntrack.Entry) bool { return h.markOf(e) == 0 && hairpinEnded(before, now, e) }
		if _, err := conntrack.Forget(conntrack.Mark{}, hasEnded); err != nil {
			return err
		}
	}
	h.allowed = now
	return nil
}

// allowedCallbacks returns the callbacks that this node DNATs for its own pods, in both address families.
func (h *hairpins) allowedCallbacks(snap cluster.Snapshot, pods []cluster.Pod, plan cluster.Plan) (all []cluster.PlannedCallback) {
	for _, family := range inet.Families {
		if familyPlan := plan.Of(family); len(familyPlan.Callbacks) > 0 {
			unknownPodRanges := cluster.NewUnknownPodRanges(snap, h.node, family, pods, h.podRanges)
			all = append(all, familyPlan.Hairpin(snap, h.node, unknownPodRanges).Callbacks...)
		}
	}
	return all
}

// hairpinEnded reports whether an entry is a pod's connection to a VIP that is no longer allowed, or a UDP flow whose endpoint
// has left the Service. Such a UDP flow ends even if there is no other endpoint: the agent does not see when a pod on another
// node is gone, and the next pod may get its address.
func hairpinEnded(before, now []cluster.PlannedCallback, e *conntrack.Entry) bool {
	o, protocol := e.Original, cluster.Protocol(e.Original.Protocol)
	vipPort, endpoint := netip.AddrPortFrom(o.Dst, o.DstPort), netip.AddrPortFrom(e.Reply.Src, e.Reply.SrcPort)
	// These name the Service that the pod may reach at this port; "" means none.
	serviceBefore := cluster.ServiceFor(before, protocol, o.Src, vipPort)
	serviceNow := cluster.ServiceFor(now, protocol, o.Src, vipPort)
	lostService := serviceBefore != "" && serviceBefore != serviceNow
	lostEndpoint := serviceNow != "" && protocol == cluster.UDP && !cluster.IsEndpoint(now, protocol, vipPort, endpoint)
	// Entries in other conntrack zones than 0, such as that of a gateway on this host, are not hairpin connections.
	return e.Zone == 0 && (lostService || lostEndpoint)
}
