package snat

import (
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// outwardChains is for a gateway with several networks, where a VIP can have its own routing table for packets to partners
// (tunnel.Config.OutwardTable). The VIP's fwmark selects that table. The returned chains set the fwmark before routing, and clear
// it afterwards. The packet must not keep it, because to an agent on this host the same fwmark means "send into the tunnel".
func outwardChains(cfg Config, family inet.Family, vips []tunnel.PolicyRoute) (chains []nf.Chain) {
	noMark := nf.Masked{Mask: cfg.Tunnel.Marks.Mask}
	// errorBit is one more fwmark bit, for the gateway's own ICMP errors to a partner. With only the VIP's fwmark, they would
	// match the ip rule of an agent on this host, and enter the tunnel.
	errorBit := nf.Masked{Value: cfg.Tunnel.Marks.ErrorBit(), Mask: cfg.Tunnel.Marks.ErrorBit()}
	// mark and unmark are verdict maps. mark goes by the ct mark to the chain that sets the VIP's fwmark. unmark goes by that
	// fwmark to the chain that clears it.
	mark := nf.GotoByConnMark{Mask: noMark.Mask, To: map[uint32]string{}}
	unmark := nf.GotoByMark{Mask: noMark.Mask, To: map[uint32]string{}}
	for _, v := range vips {
		// cfg.OnlyInterfaces has the VIPs with a routing table of their own, each with the interface that its packets must leave
		// by, or "" for any.
		onlyInterface, has := cfg.OnlyInterfaces[v.VIP]
		if !has {
			continue
		}
		markChain := nf.Chain{
			Name: "outward-" + v.VIP.String(), Rules: []nf.Rule{{Action: nf.SetMark{Value: v.Mark, Mask: noMark.Mask}}},
		}
		unmarkChain := nf.Chain{Name: "routed-" + v.VIP.String(), Rules: []nf.Rule{{Action: nf.SetMark(noMark)}}}
		if onlyInterface != "" {
			unmarkChain.Rules = append(unmarkChain.Rules, nf.Rule{
				Match: nf.Match{NotOut: onlyInterface}, Count: Strayed, Action: nf.Drop{},
				Why: "fail closed: the VIP's route or ip rule is missing",
			})
		}
		mark.To[v.Mark] = markChain.Name
		unmark.To[v.Mark] = unmarkChain.Name
		chains = append(chains, markChain, unmarkChain)
	}
	if chains == nil {
		return nil
	}
	toPartner := nf.Goto{Chain: "error-to-partner"}
	return append(chains,
		nf.Chain{Name: "outward", Hook: nf.BeforeRouting, Rules: []nf.Rule{
			{Match: nf.Match{In: cfg.Tunnel.Device, Mark: &noMark, Zone: cfg.Zone}, Action: mark},
		}},
		nf.Chain{Name: "routed", Hook: nf.ForwardMangle, Early: true, Rules: []nf.Rule{
			{Match: nf.Match{In: cfg.Tunnel.Device, Zone: cfg.Zone}, Action: unmark},
		}},
		// The remaining chains do the same for this host's own ICMP errors, such as those that tell a partner that its packet is
		// too large for the tunnel. An error goes to the partner if it travels in the reply direction of an inbound (DNATed)
		// connection, or in the original direction of an outbound one.
		nf.Chain{Name: "errors", Hook: nf.OutputRouteLate, Rules: []nf.Rule{
			{Match: nf.Match{Protocol: nf.ICMP(family), Zone: cfg.Zone}, Action: nf.Goto{Chain: "error"}},
		}},
		nf.Chain{Name: "error", Rules: []nf.Rule{
			{Match: nf.Match{DNATed: true, Direction: nf.Reply}, Action: toPartner, Why: "about a caller's packet"},
			{Match: nf.Match{DNATed: true}, Action: nf.Return{}},
			{Match: nf.Match{Direction: nf.Original}, Action: toPartner, Why: "about a partner's reply"},
		}},
		nf.Chain{Name: toPartner.Chain, Rules: []nf.Rule{{Action: nf.SetMark(errorBit)}, {Action: mark}}},
		nf.Chain{Name: "errors-routed", Hook: nf.OutputAfter, Rules: []nf.Rule{
			{Match: nf.Match{Mark: &errorBit, Zone: cfg.Zone}, Action: nf.Goto{Chain: "error-routed"}},
		}},
		nf.Chain{Name: "error-routed", Rules: []nf.Rule{{Action: nf.SetMark(noMark)}, {Action: nf.SetMark{Mask: errorBit.Mask}}}},
	)
}
