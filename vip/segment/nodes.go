package segment

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// NodesOf finds the segment's VXLAN endpoints in the cluster state, for the node with the given name and the endpoint local.
// nodes are the other nodes' endpoints in local's address family, sorted (Members.Nodes). sources are this node's own IPv4 and
// IPv6 endpoints (Members.Sources). endpoints maps each other node's endpoints, of both families, to the one in nodes.
func NodesOf(snap cluster.Snapshot, name string, local netip.Addr) (nodes, sources []netip.Addr, endpoints map[netip.Addr]netip.Addr) {
	endpoints = map[netip.Addr]netip.Addr{}
	for _, n := range snap.Nodes {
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
