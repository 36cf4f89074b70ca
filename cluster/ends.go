package cluster

import "net/netip"

// TunnelAddrIndex returns a function that finds a node's VXLAN endpoint like Snapshot.TunnelAddr, but uses an index of the nodes.
// The function returns its argument given if that has the family that v6 selects, and otherwise the node's first address of that
// family.
func (s Snapshot) TunnelAddrIndex() func(node string, given netip.Addr, v6 bool) netip.Addr {
	nodes := s.Nodes // the function must not keep the pods in memory
	byName := make(map[string]int, len(nodes))
	for i := range nodes {
		byName[nodes[i].Name] = i
	}
	return func(node string, given netip.Addr, v6 bool) netip.Addr {
		var one Snapshot
		if i, known := byName[node]; known {
			one.Nodes = nodes[i : i+1]
		}
		return one.TunnelAddr(node, given, v6)
	}
}
