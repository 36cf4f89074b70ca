package snat

import (
	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// nameRules are the rules for the holder's TCP port for agents (Config.NamesPort). Agents use it to fetch the addresses of FQDN
// destinations, and to report new pods.
type nameRules struct {
	// outer is for the chain at prerouting, before conntrack. input and out are for the chains at the input and output hooks.
	outer, input, out []nf.Rule
	chains            []nf.Chain
}

// nameRulesOf returns the rules for the agents' queries, which go to the same addresses as their tunnel packets. The queries
// bypass conntrack, because Sallyport's rules in the host's firewall accept only untracked packets at this port (package
// hostfirewall).
func nameRulesOf(cfg Config, plan cluster.Plan) (t nameRules) {
	if cfg.NamesPort == 0 || len(plan.Routes) == 0 {
		return t
	}
	tcp, port := nf.Protocols{"tcp"}, cfg.NamesPort
	toPort := nf.Match{DstSet: tunnelAddrSet, Protocol: tcp, DstPort: port}
	// The port is also a source port of SNAT, so other packets to it may be a partner's replies, which need conntrack. Only
	// packets from nodes (the set peers) bypass it.
	fromNode := toPort
	fromNode.SrcSet = peers
	t.outer = []nf.Rule{{Match: fromNode, Action: nf.Goto{Chain: "names"}}}
	t.input = []nf.Rule{{Match: fromNode, Action: nf.Return{}}, {Match: toPort, Count: RefusedPeer, Action: nf.Drop{}}}
	t.out = []nf.Rule{{
		Match: nf.Match{SrcSet: tunnelAddrSet, Protocol: tcp, SrcPorts: nf.Ports{First: port, Last: port}}, Action: nf.NoTrack{},
	}}
	t.chains = []nf.Chain{{Name: "names", Rules: []nf.Rule{{Action: nf.NoTrack{}}}}}
	return t
}
