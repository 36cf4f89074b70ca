package steer

import (
	"slices"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// CloseHolderAPIPort adds a rule to an agent's table that keeps the node's pods from the holder's HTTP API (package holderapi).
// That API listens on port at each VIP. It is meant for agents and gateways, and reveals the hostnames of all routes of the VIP.
// A masqueraded pod reaches the holder with its node's source address, so the pod's own node drops the packets.
func CloseHolderAPIPort(t *nf.Table, port uint16) {
	const vips = "vips"
	t.Sets = append(t.Sets, nf.Set{Name: vips, Addrs: cluster.SortedAddrs(slices.Clone(t.VIPs))})
	forward := &t.Chains[slices.IndexFunc(t.Chains, func(c nf.Chain) bool { return c.Name == forwardChain })]
	// Insert the rule after the chain's first rule, which drops forged tunnel packets, and before those that let packets pass.
	forward.Rules = slices.Insert(forward.Rules, 1, nf.Rule{
		Match: nf.Match{Protocol: nf.Protocols{"tcp"}, DstPort: port, DstSet: vips, NotSrcSet: nodeSet},
		Count: UnknownSender, Action: nf.Drop{},
		Why: "a pod's query would look like the node's after masquerading",
	})
}
