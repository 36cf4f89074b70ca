package cluster

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/internal/netfilter"
)

// Routes match after Service DNAT, so a route's destination that is a ClusterIP never matches. If the Service's endpoint is
// outside the cluster, the connection would then reach it from the node's IP instead of the VIP. This file computes the matches
// with which a node stops such connections.

// ClusterIPs has two matches for one node and address family. A connection must not leave the node if its destination matches
// Listed before DNAT, and Outside after DNAT.
type ClusterIPs struct {
	// Listed matches a pod's packets, on any port, to those single-address destinations of its routes that may be ClusterIPs.
	// The value of a match is always 1. Listed is empty if no destination can be a ClusterIP.
	Listed netfilter.Classifier
	// Outside matches all addresses outside the cluster. Its Value is 1, because only the fact of a match counts.
	Outside netfilter.Target
}

var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10") // RFC 6598

// MayBeClusterIP reports whether the address is in a Service CIDR. If the Snapshot has no Service CIDR, it reports whether the
// address is private or in 100.64.0.0/10.
func (s Snapshot) MayBeClusterIP(addr netip.Addr) bool {
	if len(s.ServiceRanges) == 0 {
		return addr.IsPrivate() || sharedAddressSpace.Contains(addr)
	}
	return slices.ContainsFunc(s.ServiceRanges, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// NewClusterIPs builds the matches from s, the node's part of the cluster state. plan and podRanges must be of the address
// family that v6 selects. It returns the zero value if no route with pods has a destination that may be a ClusterIP.
func NewClusterIPs(plan Plan, s Snapshot, v6 bool, podRanges UnknownPodRanges) ClusterIPs {
	// listed is a copy of the plan with only the destinations that may be ClusterIPs. Its Pods stay nil if there is none.
	listed := Plan{Routes: make([]PlannedRoute, len(plan.Routes))}
	for i, r := range plan.Routes {
		for _, d := range r.Destinations {
			if r.Pods > 0 && d.CIDR.IsSingleIP() && s.MayBeClusterIP(d.CIDR.Addr()) {
				listed.Routes[i].Destinations = append(listed.Routes[i].Destinations, Destination{CIDR: d.CIDR})
				listed.Pods = plan.Pods
			}
		}
	}
	if listed.Pods == nil {
		return ClusterIPs{}
	}
	return ClusterIPs{Listed: Classifier("", listed, func(PlannedRoute) uint32 { return 1 }), Outside: outsideCluster(s, v6, podRanges)}
}
