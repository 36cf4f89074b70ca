package steer

import (
	"slices"

	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// BystanderGuardName is the name of the table that BystanderGuard returns.
const BystanderGuardName = TableName + "_wait"

// BystanderGuard returns the table that the CNI plugin loads for the pods that start without the agent, which are n.Pods.Known. It
// steers nothing. It keeps pods from sending as a VIP and from Sallyport's ports, and has the holds of the exclusive routes.
func (n Node) BystanderGuard(segmentPort uint16, podInterfaces []int) nf.Table {
	b := newBuilder(n)
	rules := []nf.Rule{b.dropForgedTunnelPackets()}
	if segmentPort != 0 {
		rules = append(rules, nf.Rule{
			Match: nf.Match{Protocol: b.udp, DstPort: segmentPort, DstSet: nodeSet}, Count: UnknownSender, Action: nf.Drop{},
			Why: "a pod's packet would look like this node's after masquerading",
		})
	}
	if n.Inlets {
		rules = append(rules, b.awaitTrackedCopy())
	}
	rules = append(rules,
		nf.Rule{Match: nf.Match{Out: b.Tunnel.Device}, Action: nf.Return{}, Why: "a stopped agent's rules have steered it"},
		nf.Rule{Match: nf.Match{Direction: nf.Reply}, Action: nf.Return{}},
		nf.Rule{Match: nf.Match{State: nf.Established}, Action: nf.Return{}},
	)
	t := nf.Table{
		Name: BystanderGuardName, Family: n.Family, VIPs: b.vipTunnelAddrs, Sets: b.nodeSets(),
		Chains: []nf.Chain{
			{Name: "sources", Hook: nf.PreroutingTranslated}, // CheckSources fills it
			{Name: forwardChain, Hook: nf.ForwardMangle, Rules: slices.Concat(rules, b.holdNewConnections())},
		},
	}
	b.addHolds(&t)
	if n.HolderAPIPort != 0 {
		CloseHolderAPIPort(&t, n.HolderAPIPort)
	}
	CheckSources(&t, n.Tunnel, n.HolderAPIPort, n.Plan, Wiring{PodInterfaces: podInterfaces})
	if n.Inlets {
		AddInlets(&t, n.Tunnel)
	}
	return t
}
