package segment

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// NodesOf finds the segment's VXLAN endpoints in the cluster state, for the node with the given name and the endpoint local.
// nodes are the other nodes' endpoints in local's address family, sorted (Members.Nodes). sources are this node's own IPv4 and
// IPv6 endpoints (Members.Sources). endpoints maps each other node's endpoints, of both families, to the one in nodes.
func NodesOf(snap cluster.Snapshot, name string, local netip.Addr) (nodes, sources []netip.Addr, ends map[netip.Addr]netip.Addr) {
	ends = map[netip.Addr]netip.Addr{}
	for _, n := range snap.Nodes {
		node := cluster.Snapshot{Nodes: []cluster.Node{n}}
		end := node.End(n.Name, netip.Addr{}, local.Is6())
		if n.Name == name || end == local || !end.IsValid() {
			continue
		}
		nodes, ends[end] = append(nodes, end), end
		if other := node.End(n.Name, netip.Addr{}, !local.Is6()); other.IsValid() {
			ends[other] = end
		}
	}
	slices.SortFunc(nodes, netip.Addr.Compare)
	return slices.Compact(nodes), []netip.Addr{snap.End(name, local, false), snap.End(name, local, true)}, ends
}
