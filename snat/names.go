package snat

import (
	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/netfilter"
)

// nameRules let nodes ask a VIP for the addresses of partners' names, and report their new pods.
type nameRules struct {
	outer, input, out []nf.Rule
	chains            []nf.Chain
}

// nameRulesOf returns the rules for queries to the VIPs' tunnel addresses. The queries bypass conntrack, where the
// host's firewall would take them for other traffic to the VIP.
func nameRulesOf(cfg Config, plan cluster.Plan) (t nameRules) {
	if cfg.NamesPort == 0 || len(plan.Routes) == 0 {
		return t
	}
	tcp, port := nf.Protocols{"tcp"}, cfg.NamesPort
	asks := nf.Match{DstSet: ends, Protocol: tcp, DstPort: port}
	t.outer = []nf.Rule{{Match: asks, Action: nf.Goto{Chain: "names"}}}
	t.input = []nf.Rule{{Match: asks, Action: nf.Return{}}}
	t.out = []nf.Rule{{Match: nf.Match{SrcSet: ends, Protocol: tcp, SrcPorts: nf.Ports{First: port, Last: port}}, Action: nf.NoTrack{}}}
	t.chains = []nf.Chain{{Name: "names", Rules: []nf.Rule{
		{Match: nf.Match{NotSrcSet: peers}, Count: RefusedPeer, Action: nf.Drop{}},
		{Action: nf.NoTrack{}},
	}}}
	return t
}
