package steer

import (
	"slices"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// CloseHolderAPIPort adds a rule that drops pods' packets to the TCP port on a VIP at which the holder answers the agents. That
// port reveals the hostnames of all routes of the VIP.
func CloseHolderAPIPort(t *nf.Table, port uint16) {
	const vips = "vips"
	t.Sets = append(t.Sets, nf.Set{Name: vips, Addrs: cluster.SortedAddrs(slices.Clone(t.VIPs))})
	forward := &t.Chains[slices.IndexFunc(t.Chains, func(c nf.Chain) bool { return c.Name == "forward" })]
	// The rule goes next to the chain's first rule, which drops forged tunnel packets, and before those that let packets pass.
	forward.Rules = slices.Insert(forward.Rules, 1, nf.Rule{
		Match: nf.Match{Protocol: nf.Protocols{"tcp"}, DstPort: port, DstSet: vips, NotSrcSet: nodeSet}, Count: UnknownSender, Action: nf.Drop{},
		Why: "a pod's query would look like the node's after masquerading",
	})
}
