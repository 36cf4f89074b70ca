package snat

import nf "github.com/sallyport/sallyport/internal/netfilter"

// healthRulesOf returns the rules that let a load balancer's health checks reach the holder at Config.HealthPort of a VIP. The
// input rules exempt them from the drop of other packets to a VIP. The out rules put the answers into the gateway's conntrack
// zone, where the requests are tracked. A partner's reply to the same port number does not match, because it has been un-SNATed
// before the input hook.
func healthRulesOf(cfg Config) (input, out []nf.Rule) {
	if cfg.HealthPort == 0 {
		return nil, nil
	}
	tcp, port := nf.Protocols{"tcp"}, cfg.HealthPort
	return []nf.Rule{{Match: nf.Match{DstSet: vipSet, Protocol: tcp, DstPort: port}, Action: nf.Return{}}},
		[]nf.Rule{{
			Match:  nf.Match{SrcSet: vipSet, Protocol: tcp, SrcPorts: nf.Ports{First: port, Last: port}},
			Action: nf.Goto{Chain: intoZone},
		}}
}
