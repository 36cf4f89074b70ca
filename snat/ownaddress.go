package snat

import (
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// ownAddressRules returns the rules for a pod's connection to an address of the holder itself. A route can match such an address
// if the holder's Node object does not list it, as with another program's floating address.
//
// The pod's packets arrive by the tunnel and are delivered locally, so they never reach the usual SNAT in postrouting. They are
// SNATed at the input hook instead. The local server then replies to the VIP, and that tells these replies from its replies to
// other clients. output is the rule that catches them, for the caller's output chain.
func ownAddressRules(cfg Config, plan cluster.Plan, vips []tunnel.PolicyRoute) (output []nf.Rule, chains []nf.Chain) {
	if len(vips) == 0 {
		return nil, nil
	}
	// The ct mark selects the chain that SNATs to the connection's VIP. Table defines that chain, under the name as-VIP.
	toSNAT := nf.GotoByConnMark{Mask: cfg.Tunnel.Marks.Mask, To: map[uint32]string{}}
	for _, v := range vips {
		toSNAT.To[v.Mark] = "as-" + v.VIP.String()
		// If the VIP has a block, a CIDR of further egress IPs, as-VIP may SNAT to one of those. They are on no interface, so the
		// reply would not be delivered locally. Such a VIP gets a second chain, which always SNATs to the VIP itself.
		if _, hasBlock := plan.Blocks[v.VIP]; hasBlock {
			toSNAT.To[v.Mark] = "own-as-" + v.VIP.String()
			reserve, _ := reservePorts(cfg, v.Source(), plan.Callbacks) // keeps SNAT from using the ports of the VIP's Services
			chains = append(chains, nf.Chain{Name: toSNAT.To[v.Mark], Rules: slices.Concat(reserve, snatRules(cfg, v.Source()))})
		}
	}
	output = []nf.Rule{{Match: nf.Match{Out: "lo", DstSet: vipSet, NotSrcSet: peers}, Action: nf.Goto{Chain: "own-reply"}}}
	return output, append(chains,
		nf.Chain{
			Name: "own-source", Hook: nf.InputNAT,
			Rules: []nf.Rule{{Match: nf.Match{In: cfg.Tunnel.Device, Zone: cfg.Zone}, Action: toSNAT}},
		},
		nf.Chain{Name: "own-reply", Rules: []nf.Rule{
			// The host's own echo requests and tunnel packets to a VIP are no replies.
			{Match: nf.Match{Ping: nf.Original}, Action: nf.Return{}},
			{Match: nf.Match{Protocol: nf.Protocols{"udp"}, DstPort: cfg.Tunnel.Port}, Action: nf.Return{}},
			// The chain "reply" (paths.go) sets the gateway's conntrack zone and the replies' fwmark, as for a partner's packet.
			{Match: nf.Match{NotSrcSet: vipSet}, Action: nf.Goto{Chain: "reply"}},
		}},
	)
}
