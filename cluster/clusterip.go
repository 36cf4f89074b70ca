package cluster

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/internal/netfilter"
)

// Routes match after Service DNAT, so a route's destination that is a ClusterIP never matches. If the Service's endpoint is
// outside the cluster, the connection would then reach it from the node's IP instead of the VIP. A node therefore rejects such
// connections (HoldClusterIP).

var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10") // RFC 6598

// MayBeClusterIP reports whether the address is in a Service CIDR. If the Snapshot has no Service CIDR, it reports whether the
// address is private or in 100.64.0.0/10.
func (s Snapshot) MayBeClusterIP(addr netip.Addr) bool {
	if len(s.ServiceRanges) == 0 {
		return addr.IsPrivate() || sharedAddressSpace.Contains(addr)
	}
	return slices.ContainsFunc(s.ServiceRanges, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// listedClusterIPs matches a pod's packets, on any port, to those single-address destinations of its routes that may be
// ClusterIPs. It has no Sources if no route with pods has such a destination.
func (n NodeView) listedClusterIPs() netfilter.Classifier {
	listed := Plan{Pods: n.Plan.Pods, Routes: make([]PlannedRoute, len(n.Plan.Routes))}
	for i, r := range n.Plan.Routes {
		for _, d := range r.Destinations {
			if r.Pods > 0 && d.CIDR.IsSingleIP() && n.MayBeClusterIP(d.CIDR.Addr()) {
				listed.Routes[i].Destinations = append(listed.Routes[i].Destinations, Destination{CIDR: d.CIDR})
			}
		}
	}
	c := Classifier("", listed.WithRoutes(func(r *PlannedRoute) bool { return len(r.Destinations) > 0 }), matched)
	c.BeforeDNAT = true
	return c
}
