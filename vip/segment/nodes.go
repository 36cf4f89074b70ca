package segment

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
)

// NodesOf reads the nodes' VXLAN endpoints from the cluster state, for the segment: the overlay network that joins gateways and
// nodes. name is this node's name, and local is its own endpoint. The segment uses only local's address family.
//
// The results are:
//   - nodes: the other nodes' endpoints, sorted, for Members.Nodes.
//   - sources: this node's own IPv4 and IPv6 tunnel addresses, for Members.Sources.
//   - endpointOf: the endpoint for each tunnel address of another node. If local is IPv4, and a node has 10.0.0.2 and fd00::2,
//     both map to 10.0.0.2.
func NodesOf(snap cluster.Snapshot, name string, local netip.Addr) (nodes, sources []netip.Addr, endpointOf map[netip.Addr]netip.Addr) {
	endpointOf = map[netip.Addr]netip.Addr{}
	for _, n := range snap.Nodes {
		// TunnelAddr searches a Snapshot's nodes, so give it only this one. With the zero Addr it returns the node's first
		// address of the family.
		node := cluster.Snapshot{Nodes: []cluster.Node{n}}
		endpoint := node.TunnelAddr(n.Name, netip.Addr{}, inet.FamilyOf(local))
		if n.Name == name || endpoint == local || !endpoint.IsValid() {
			continue
		}
		nodes, endpointOf[endpoint] = append(nodes, endpoint), endpoint
		if otherFamily := node.TunnelAddr(n.Name, netip.Addr{}, inet.FamilyOf(local).Other()); otherFamily.IsValid() {
			endpointOf[otherFamily] = endpoint
		}
	}
	slices.SortFunc(nodes, netip.Addr.Compare)
	ownEndpoints := []netip.Addr{snap.TunnelAddr(name, local, inet.IPv4), snap.TunnelAddr(name, local, inet.IPv6)}
	return slices.Compact(nodes), ownEndpoints, endpointOf
}
