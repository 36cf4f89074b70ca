package snat

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// A node may tunnel only the packets of its own pods, or it could use another pod's routes. This file builds the nftables sets
// that pair each pod's address (the inner source of a tunnel packet) with its node's addresses (the outer source).

// RefusedNode counts tunnel packets that a node has sent for a pod of another node.
const RefusedNode = "refused_node"

const (
	innerPods = "inner-pods" // set: the same addresses as podSet, to match the inner source
	podSet    = "pods"       // set: the selected pods, and those that serve inbound connections (callbacks)
	senders   = "pod-nodes"  // set: each of those pods, paired with each address of its node
	relays    = "relays"     // set: the other gateways, which pass on any pod's packets in a handover
)

// refuseOtherNodes drops a tunnel packet whose inner source is a known pod, unless it comes from that pod's node or from a
// relay. Later rules handle other inner sources, and have their own counters.
var refuseOtherNodes = nf.Rule{
	Match: nf.Match{NotSenders: senders, InnerSrcSet: innerPods, NotSrcSet: relays}, Count: RefusedNode, Action: nf.Drop{},
}

// sendersOf returns the sets that refuseOtherNodes uses. A pod is paired with all addresses of its node, because the agent's
// --node-ip may be any of them.
func sendersOf(cfg Config, plan cluster.Plan) ([]nf.Set, nf.SenderSet) {
	siblings := map[netip.Addr][]netip.Addr{} // the other addresses of the same node and family, which few nodes have
	for i := range cfg.Nodes {
		for _, a := range cfg.Nodes[i].Addrs {
			for _, other := range cfg.Nodes[i].Addrs {
				if other != a && other.Is6() == a.Is6() && !slices.Contains(siblings[a], other) {
					siblings[a] = append(siblings[a], other)
				}
			}
		}
	}
	pods := make([]netip.Addr, 0, len(plan.Pods))
	// A disputed address is one that two different pods report. Gateways serve neither of them.
	for _, p := range plan.WithoutDisputed().Pods {
		pods = append(pods, p.Addr)
	}
	for _, c := range plan.Callbacks {
		for _, p := range c.Pods {
			pods = append(pods, p.Addr())
		}
	}
	if len(plan.Callbacks) > 0 {
		pods = cluster.SortedAddrs(pods)
	}
	pairs := nf.SenderSet{Name: senders, Senders: make([]nf.Sender, 0, len(pods))}
	// plan.Members pairs each pod address with its node's tunnel address. Both it and pods are sorted, so one pass joins them.
	members := plan.Members
	for _, pod := range pods {
		for len(members) > 0 && members[0].Addr.Less(pod) {
			members = members[1:]
		}
		if len(members) == 0 || members[0].Addr != pod {
			continue
		}
		first := len(pairs.Senders)
		pairs.Senders = append(pairs.Senders, nf.Sender{Inner: pod, Outer: members[0].Node})
		for _, a := range siblings[members[0].Node] {
			pairs.Senders = append(pairs.Senders, nf.Sender{Inner: pod, Outer: a})
		}
		slices.SortFunc(pairs.Senders[first:], func(a, b nf.Sender) int { return a.Outer.Compare(b.Outer) })
	}
	return []nf.Set{{Name: podSet, Addrs: pods}, {Name: innerPods, Addrs: pods, Inner: true}, {
		Name: relays, Addrs: cfg.Relays,
	}}, pairs
}
