package cluster

import (
	"net/netip"
	"slices"
)

// VIPZones has the availability zone of each VIP that was given one. A Node's zone is its label topology.kubernetes.io/zone.
type VIPZones map[netip.Addr]string

// InZone returns the route with only the VIPs that pods in a zone choose from: those of the zone, or all if the zone has
// none. The route must be of one address family (see Plan.Of).
//
// A VIP's zone comes from the configuration, not from the node of its present holder, so a failover changes no pod's source
// address.
func (r PlannedRoute) InZone(zone string) PlannedRoute {
	if zone == "" || len(r.Zones) == 0 || len(r.VIPs) < 2 {
		return r
	}
	if near := slices.DeleteFunc(slices.Clone(r.VIPs), func(vip netip.Addr) bool { return r.Zones[vip] != zone }); len(near) > 0 {
		r.VIPs = near
	}
	return r
}

// VIPFor returns the VIP that a pod's new connections use. The route must be of one address family.
func (r PlannedRoute) VIPFor(pod PlannedPod) netip.Addr {
	return r.InZone(pod.Zone).VIPOf(pod.Namespace, pod.Name)
}

// ZoneOf returns the zone of the Node that has the address, or "".
func (s Snapshot) ZoneOf(addr netip.Addr) string {
	if i := slices.IndexFunc(s.Nodes, func(n Node) bool { return slices.Contains(n.Addrs, addr) }); i >= 0 {
		return s.Nodes[i].Zone
	}
	return ""
}

// zone returns the node's zone, or "" for a nil Node: a pod's node may be missing from the cached cluster state.
func (n *Node) zone() string {
	if n == nil {
		return ""
	}
	return n.Zone
}
