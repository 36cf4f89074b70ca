package snat

import (
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// unmatched is the chain for the packets to a VIP that belong to no pod's connection and to no callback (an inbound connection
// for a LoadBalancer Service).
const unmatched = "unmatched"

// unmatchedRules drop such packets before the host's DNAT rules see them. Otherwise they could reach published container ports
// and NodePorts, which match every local address, including a VIP. After DNAT a packet is forwarded, so a rule in the input chain
// could not drop it.
type unmatchedRules struct {
	// Partners' packets to a VIP get the fwmark cfg.ReplyMark before conntrack. These rules follow:
	//   - restoreMark, at prerouting after conntrack, sets that fwmark again if the host has overwritten it.
	//   - toUnmatched, in the same chain, sends the packets with that fwmark to the chain unmatched. It comes after the rules
	//     that accept replies and callbacks.
	//   - forward, at the forward hook, drops a load balancer's health checks if the host has DNATed them to a container.
	restoreMark, toUnmatched, forward []nf.Rule
	chains                            []nf.Chain
}

// unmatchedRulesOf returns the rules of one address family. blocks has each VIP's CIDR of further egress IPs, if it has one.
func unmatchedRulesOf(cfg Config, family inet.Family, blocks cluster.Blocks, vips []tunnel.PolicyRoute) (c unmatchedRules) {
	noMark := nf.Masked{Mask: cfg.Tunnel.Marks.Mask}
	replyMark := cfg.ReplyMark()
	// The chain unmatched drops everything except pings, ICMP that starts no connection, and a load balancer's health checks. Those
	// packets are no replies to pods, so the first rule clears the fwmark that routes replies into the tunnel.
	rules := []nf.Rule{
		{Action: nf.SetMark(noMark)},
		{
			Match: nf.Match{Protocol: nf.ICMP(family), State: nf.New}, Count: RefusedUnmatched,
			Action: nf.Drop{}, Why: "pings are untracked, so this is another request",
		},
		{Match: nf.Match{Protocol: nf.ICMP(family)}, Action: nf.Return{}},
	}
	if cfg.HealthPort != 0 {
		rules = append(rules, nf.Rule{Match: nf.Match{Protocol: nf.Protocols{"tcp"}, DstPort: cfg.HealthPort}, Action: nf.Return{}})
		// Pods' connections and callbacks pass through the tunnel device. So a DNATed connection in the gateway's conntrack zone
		// that does not is a health check, which has matched one of the host's DNAT rules.
		c.forward = []nf.Rule{{
			Match: nf.Match{Zone: cfg.Zone, DNATed: true, Unconfirmed: true, NotIn: cfg.Tunnel.Device, NotOut: cfg.Tunnel.Device},
			Count: RefusedUnmatched, Action: nf.Drop{},
			Why: "the host publishes the health port too",
		}}
	}
	restoreMark := func(to nf.Match) {
		to.NotMark = &replyMark
		to.Zone = cfg.Zone
		to.NotIn = cfg.Tunnel.Device
		c.restoreMark = append(c.restoreMark, nf.Rule{
			Match: to, Action: nf.SetMark(replyMark), Why: "the host has overwritten the fwmark",
		})
	}
	restoreMark(nf.Match{DstSet: vipSet})
	for _, v := range vips {
		if block, has := blocks[v.VIP]; has {
			restoreMark(nf.Match{DstNet: block})
		}
	}
	c.toUnmatched = []nf.Rule{{Match: nf.Match{Mark: &replyMark, DstSet: vipSet}, Action: nf.Goto{Chain: unmatched}}}
	c.chains = []nf.Chain{{Name: unmatched, Rules: append(rules, nf.Rule{Count: RefusedUnmatched, Action: nf.Drop{}})}}
	return c
}
