package segment

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// NodesOf finds the VXLAN endpoints of the segment, the overlay network that joins gateways and nodes, in the cluster state.
// name is this node's name, and local is its endpoint on the segment.
//
// nodes are the other nodes' endpoints in local's address family, sorted, for Members.Nodes. sources are this node's own IPv4
// and IPv6 endpoints, for Members.Sources. endpoints maps another node's IPv4 or IPv6 endpoint to that node's entry in nodes.
func NodesOf(snap cluster.Snapshot, name string, local netip.Addr) (nodes, sources []netip.Addr, endpoints map[netip.Addr]netip.Addr) {
	endpoints = map[netip.Addr]netip.Addr{}
	for _, n := range snap.Nodes {
		// TunnelAddr searches a Snapshot's nodes, so give it only this one. With the zero Addr it returns the node's first
		// address of the family.
		node := cluster.Snapshot{Nodes: []cluster.Node{n}}
		endpoint := node.TunnelAddr(n.Name, netip.Addr{}, local.Is6())
		if n.Name == name || endpoint == local || !endpoint.IsValid() {
			continue
		}
		nodes, endpoints[endpoint] = append(nodes, endpoint), endpoint
		if other := node.TunnelAddr(n.Name, netip.Addr{}, !local.Is6()); other.IsValid() {
			endpoints[other] = endpoint
		}
	}
	slices.SortFunc(nodes, netip.Addr.Compare)
	return slices.Compact(nodes), []netip.Addr{snap.TunnelAddr(name, local, false), snap.TunnelAddr(name, local, true)}, endpoints
}
