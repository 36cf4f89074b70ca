package cluster

import (
	"fmt"
	"net/netip"
	"slices"
)

// MisplacedVIPs returns Problems for the routes whose VIP is a Node's address or lies in a pod range. heldThere reports
// whether a Node lists the address only because a gateway on it held the VIP: cloud providers list every address that
// they find on a node.
func MisplacedVIPs(s Snapshot, heldThere func(vip netip.Addr, node string) bool) []Problem {
	var found problems
	wrong := map[netip.Addr][]string{} // the messages for each VIP, computed once because many routes share a VIP
	for _, r := range s.Routes {
		for _, vip := range r.VIPs {
			if _, judged := wrong[vip]; !judged {
				wrong[vip] = misplaced(s.Nodes, vip, heldThere)
			}
			for _, message := range wrong[vip] {
				found.add(routeObject(r.Name), r.vipField(), RouteVIPMisplaced, "%s", message)
			}
		}
	}
	return found
}

// DestinationsInServiceCIDR returns Problems for the destinations that lie within a Service range. Packets are classified
// after the Service's destination NAT, so such a destination matches nothing. A range wider than the Service range is
// fine.
func DestinationsInServiceCIDR(s Snapshot) []Problem {
	var found problems
	for _, r := range s.resolved() {
		for i, d := range r.Destinations {
			if in := slices.IndexFunc(s.ServiceRanges, func(p netip.Prefix) bool { return covers(p, d.CIDR) }); in >= 0 {
				found.add(routeObject(r.Name), d.field(i), DestinationInServiceCIDR,
					"%s is in the cluster's Service CIDR (%s), but routes match after Service DNAT: list the addresses of the Service's endpoints", d.text(), s.ServiceRanges[in])
			}
		}
	}
	return found
}

func misplaced(nodes []Node, vip netip.Addr, heldThere func(vip netip.Addr, node string) bool) (messages []string) {
	for i := range nodes {
		n := &nodes[i]
		if slices.Contains(n.Addrs, vip) && !heldThere(vip, n.Name) {
			messages = append(messages, fmt.Sprintf("%s is an address of Node %s, so no gateway holds it (that would cut the node off): choose an unused address on the gateways' layer 2 network",
				vip, n.Name))
		}
		for _, p := range n.PodCIDRs {
			if p.Contains(vip) {
				messages = append(messages, fmt.Sprintf("%s is in the pod CIDR of Node %s (%s), so its packets are routed to that node: choose an address on the gateways' layer 2 network", vip, n.Name, p))
			}
		}
	}
	return messages
}
