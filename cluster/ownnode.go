package cluster

import (
	"net/netip"
	"slices"
)

// CheckOwnNode checks that the cluster knows this host. Other hosts accept tunnel packets only from peers, the addresses of all
// Nodes (Plan.Peers). So it returns a Problem unless the Node named node has addr, the source of this host's tunnel packets.
// program is "agent" or "gateway".
func CheckOwnNode(program, node string, addr netip.Addr, nodes []Node, peers []netip.Addr) []Problem {
	var found problems
	withAddr := func(n Node) bool { return slices.Contains(n.Addrs, addr) }
	isOwnNode := func(n Node) bool { return n.Name == node }
	switch {
	case slices.ContainsFunc(nodes, func(n Node) bool { return isOwnNode(n) && withAddr(n) }):
	case slices.Contains(peers, addr):
		other := nodes[slices.IndexFunc(nodes, withAddr)].Name
		found.add(nodeObject(node), "--node-name", NodeNameWrong,
			"%s, the --node-ip of this %s, is an address of Node %s: give it --node-name %s, or --node-ip of Node %s",
			addr, program, other, other, node)
	case slices.ContainsFunc(nodes, isOwnNode):
		found.add(nodeObject(node), "status.addresses", NodeIPUnknown,
			"%s, the --node-ip of this %s, is not among them, so other hosts drop its tunnel packets: add it as InternalIP, or correct --node-ip", addr, program)
	// If the installation has gateways outside the cluster, this gateway is probably one that is missing from their list.
	case program == "gateway" && slices.ContainsFunc(nodes, func(n Node) bool { return n.Outside }):
		found.add(nodeObject(node), "", NodeIPUnknown,
			"this gateway is neither on a Node nor in %s, so other hosts drop its tunnel packets: add %s=%s there on all hosts, or correct --node-name", outsideFlag, node, addr)
	default:
		found.add(nodeObject(node), "", NodeIPUnknown,
			"there is no such Node, and none has %s, the --node-ip of this %s, so other hosts drop its tunnel packets: add the Node with that InternalIP, or correct --node-name", addr, program)
	}
	return found
}
