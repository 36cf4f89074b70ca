package cluster

import (
	"net/netip"

	"github.com/sallyport/sallyport/internal/inet"
)

// TunnelAddrIndex is Snapshot.TunnelAddr for many lookups: it indexes the nodes once. The returned function finds a node's
// VXLAN endpoint address in the given family. If the argument preferred is of that family, it is the result.
// Otherwise the result is the node's first address of the family, or the zero Addr.
func (s Snapshot) TunnelAddrIndex() func(node string, preferred netip.Addr, family inet.Family) netip.Addr {
	nodes := s.Nodes // capturing s would keep the snapshot's pods in memory
	byName := make(map[string]int, len(nodes))
	for i := range nodes {
		byName[nodes[i].Name] = i
	}
	return func(node string, preferred netip.Addr, family inet.Family) netip.Addr {
		var one Snapshot
		if i, known := byName[node]; known {
			one.Nodes = nodes[i : i+1]
		}
		return one.TunnelAddr(node, preferred, family)
	}
}
