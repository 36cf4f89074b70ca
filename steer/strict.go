package steer

import (
	"slices"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/netfilter"
	"github.com/sallyport/sallyport/tunnel"
)

// Counters of the packets that only a strict agent drops.
const (
	// NoRoute packets were for an address outside the cluster, from a pod that names a route which it cannot use.
	NoRoute = "held_no_route"
	// ByIPVS packets were for a route's destination, and came through an IPVS Service, where they cannot be steered.
	ByIPVS = "held_ipvs"
)

const (
	routeless = "routeless" // the set of those pods, and the chain for their packets
	outside   = "outside"
	fromIPVS  = "from-ipvs"
)

// AddStrict adds the drops of --strict to a table that Table has made.
func AddStrict(t *nf.Table, cfg tunnel.Config, plan cluster.Plan, s cluster.Routeless, marked Marked) {
	t.Counters = append(t.Counters, NoRoute, ByIPVS)
	// The agent cannot know all resolvers: a pod may have its own, and the DNS pods may be outside the known pod CIDRs.
	exempt := []nf.Rule{{Match: nf.Match{Protocol: nf.Protocols{"tcp", "udp"}, DstPort: dnsPort}, Action: nf.Return{}, Why: "DNS stays reachable"}}
	for _, server := range s.APIServers {
		to := nf.Match{Dst: server.Addr(), Protocol: nf.Protocols{"tcp"}, DstPort: server.Port()}
		exempt = append(exempt, nf.Rule{Match: to, Action: nf.Return{}, Why: "the API server stays reachable"})
	}
	dropFromIPVS(t, cfg, plan, exempt, marked)
	if s.Any() {
		dropRouteless(t, s, exempt)
	}
}

// dropFromIPVS uses the output hook, which a pod's packet passes after IPVS has translated its destination
// (net/netfilter/ipvs/ip_vs_xmit.c, ip_vs_nat_send_or_cont). Forwarded packets therefore cost nothing more.
func dropFromIPVS(t *nf.Table, cfg tunnel.Config, plan cluster.Plan, exempt []nf.Rule, marked Marked) {
	const found = 1
	t.Classifiers = append(t.Classifiers, cluster.Classifier(fromIPVS, plan, func(cluster.PlannedRoute) uint32 { return found }))
	t.Chains = append(t.Chains,
		nf.Chain{Name: "strict-output", Hook: nf.OutputFilter, Rules: []nf.Rule{
			{Match: nf.Match{SrcSet: known, NotOut: cfg.Device}, Action: nf.Goto{Chain: fromIPVS}},
		}},
		nf.Chain{Name: fromIPVS, Rules: slices.Concat(exempt, []nf.Rule{
			{Match: nf.Match{Direction: nf.Reply}, Action: nf.Return{}},
			{Match: nf.Match{SrcSet: senders, ConnMarkIn: &nf.MaskedValues{Mask: cfg.Marks.Mask, Values: marked.Values}}, Action: nf.Return{}},
			{Action: nf.Classify{By: fromIPVS, To: map[uint32]string{found: ByIPVS}}},
			{Match: nf.Match{State: nf.Established}, Action: nf.Return{}},
		})},
		nf.Chain{Name: ByIPVS, Rules: []nf.Rule{{Count: ByIPVS, Action: nf.Drop{}}}},
	)
}

// dropRouteless comes after all other rules, so that a pod's usable routes and the exclusive routes still apply.
func dropRouteless(t *nf.Table, s cluster.Routeless, exempt []nf.Rule) {
	senders := []nf.Rule{{Match: nf.Match{SrcSet: routeless}, Action: nf.Goto{Chain: routeless}}}
	for _, pods := range s.Ranges {
		senders = append(senders, nf.Rule{
			Match: nf.Match{SrcNet: pods, NotSrcSet: known}, Action: nf.Goto{Chain: routeless}, Why: "a new pod that may be the one without its route",
		})
	}
	for i := range t.Chains {
		if c := &t.Chains[i]; c.Hook == nf.PreroutingTranslated || c.Name == "pods" || c.Name == fromIPVS {
			c.Rules = append(c.Rules, senders...)
		}
	}
	t.Sets = append(t.Sets, nf.Set{Name: routeless, Addrs: s.Pods})
	t.Classifiers = append(t.Classifiers, nf.Classifier{Name: outside, Others: []nf.Target{{CIDR: s.Outside.CIDR, Value: s.Outside.Value}}, Except: s.Outside.Except})
	drop := nf.Rule{Action: nf.Classify{By: outside, To: map[uint32]string{s.Outside.Value: NoRoute}}}
	t.Chains = append(t.Chains,
		nf.Chain{Name: routeless, Rules: append(slices.Clone(exempt), drop)},
		nf.Chain{Name: NoRoute, Rules: []nf.Rule{{Count: NoRoute, Action: nf.Drop{}}}},
	)
}

// AddRouteless adds the packets that AddStrict drops. Call it after Add.
func (c *Caught) AddRouteless(s cluster.Routeless) {
	widen := func(sender Sender) Sender {
		name := sender.Class + " and " + s.Outside.CIDR.String()
		c.Classes[name] = append(slices.Clone(c.Classes[sender.Class]), s.Outside)
		sender.Class = name
		return sender
	}
	for _, pod := range s.Pods {
		c.Pods[pod] = widen(c.Pods[pod])
	}
	for _, pods := range s.Ranges {
		c.Ranges[pods] = widen(c.Ranges[pods])
	}
}
