package snat

import (
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// ownAddressRules handle a pod's connection whose destination is a local address of the holder itself, one that its Node object
// does not list, such as a floating one. The packets arrive by the tunnel and are delivered locally, so they are SNATed at the
// input hook, as if that address were on another node. The host then replies to the VIP, and that destination distinguishes
// these replies from the host's replies to other clients. output has the rule for these replies, for the output chain.
func ownAddressRules(cfg Config, plan cluster.Plan, vips []tunnel.PolicyRoute) (output []nf.Rule, chains []nf.Chain) {
	if len(vips) == 0 {
		return nil, nil
	}
	// The ct mark selects the chain that SNATs to the connection's VIP. The as- chains are part of the main table.
	toSNAT := nf.GotoByConnMark{Mask: cfg.Tunnel.Marks.Mask, To: map[uint32]string{}}
	for _, v := range vips {
		toSNAT.To[v.Mark] = "as-" + v.VIP.String()
		// The usual chain may SNAT to an address of the VIP's block, a CIDR of further egress IPs. Those addresses are on no
		// interface, so a reply to one would not be delivered locally. This chain always SNATs to the VIP itself.
		if _, hasBlock := plan.Blocks[v.VIP]; hasBlock {
			toSNAT.To[v.Mark] = "own-as-" + v.VIP.String()
			reserve, _ := reservePorts(cfg, v.Source(), plan.Callbacks)
			chains = append(chains, nf.Chain{Name: toSNAT.To[v.Mark], Rules: slices.Concat(reserve, snatRules(cfg, v.Source()))})
		}
	}
	output = []nf.Rule{{Match: nf.Match{Out: "lo", DstSet: vipSet, NotSrcSet: peers}, Action: nf.Goto{Chain: "own-reply"}}}
	return output, append(chains,
		nf.Chain{Name: "own-source", Hook: nf.InputNAT, Rules: []nf.Rule{{Match: nf.Match{In: cfg.Tunnel.Device, Zone: cfg.Zone}, Action: toSNAT}}},
		nf.Chain{Name: "own-reply", Rules: []nf.Rule{
			// The host's own echo requests and tunnel packets to a VIP are no replies.
			{Match: nf.Match{Ping: nf.Original}, Action: nf.Return{}},
			{Match: nf.Match{Protocol: nf.Protocols{"udp"}, DstPort: cfg.Tunnel.Port}, Action: nf.Return{}},
			{Match: nf.Match{NotSrcSet: vipSet}, Action: nf.Goto{Chain: "reply"}},
		}},
	)
}
