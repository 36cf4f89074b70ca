package cluster

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/internal/netfilter"
)

// Routes match after Service DNAT, so a destination that is a ClusterIP matches nothing. If the Service's endpoint is outside
// the cluster, the connection would reach it from the node's IP.

// ClusterIPs describes the connections of one node and address family that must not leave the cluster after a DNAT.
type ClusterIPs struct {
	// Listed has each pod's destinations that may be ClusterIPs, on all ports and with the value 1. It has no sources if there is none.
	Listed netfilter.Classifier
	// Outside matches the addresses outside the cluster, with the value 1.
	Outside netfilter.Target
}

var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10") // RFC 6598

// MayBeClusterIP reports whether the address is in a Service CIDR. If the view has none, any private address may be.
func (s Snapshot) MayBeClusterIP(addr netip.Addr) bool {
	if len(s.ServiceRanges) == 0 {
		return addr.IsPrivate() || sharedAddressSpace.Contains(addr)
	}
	return slices.ContainsFunc(s.ServiceRanges, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// NewClusterIPs takes one address family's plan and UnknownPodRanges, and the node's view.
func NewClusterIPs(plan Plan, s Snapshot, v6 bool, h UnknownPodRanges) ClusterIPs {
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
	return ClusterIPs{Listed: Classifier("", listed, func(PlannedRoute) uint32 { return 1 }), Outside: outside(s, v6, h)}
}
