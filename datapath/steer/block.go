package steer

import (
	"fmt"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// A block is a CIDR of further egress IPs that belongs to a VIP. Its ID is a hash of 16 bits, so that it fits into the sequence
// number of a ping.

// BlockProbe returns the name of a chain that an agent has only if it knows the block of egress IPs with this ID. A gateway on
// the same host looks for that name in nftables.
func BlockProbe(id uint16) string { return fmt.Sprintf("block-probe-%x", id) }

// AddBlockProbes adds the rules by which a gateway tests whether this node knows a block of egress IPs. The node answers a
// tunnelled ping if its sequence number is the ID of one of the blocks. nodeprobe.LacksBlock sends these pings.
func AddBlockProbes(t *nf.Table, blocks cluster.Blocks) {
	find := func(name string) int {
		return slices.IndexFunc(t.Chains, func(c nf.Chain) bool { return c.Name == name })
	}
	for _, vip := range blocks.VIPs() {
		id := blocks.ID(vip)
		if !t.Family.Has(vip) || find(BlockProbe(id)) >= 0 {
			continue
		}
		// The chain PoolProbe gets the gateways' tunnelled pings, and drops those from a node's address (nodeSet). The new rule
		// comes before that drop and lets the echo request (nf.Original) pass, so the kernel answers it.
		pings := &t.Chains[find(PoolProbe)]
		pings.Rules = slices.Insert(pings.Rules, 0, nf.Rule{
			Match: nf.Match{SrcSet: nodeSet, Ping: nf.Original, PingSequence: id}, Action: nf.Goto{Chain: BlockProbe(id)},
		})
		t.Chains = append(t.Chains, nf.Chain{
			Name:  BlockProbe(id),
			Rules: []nf.Rule{{Action: nf.Return{}, Why: "this agent knows the block " + blocks[vip].String()}},
		})
	}
}
