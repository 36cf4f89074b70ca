package snat

import (
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// newConnections matches the packets that need the proof of life: those from the tunnel, and those of callbacks into it.
// In a NAT chain, these are the first packets of the connections that a gateway replicates.
func (c Config) newConnections() []nf.Match {
	return []nf.Match{{Zone: c.Zone, In: c.Tunnel.Device, NotOut: c.Tunnel.Device}, {Zone: c.Zone, Out: c.Tunnel.Device}}
}

// demandProofOfLife drops a connection's first packet unless package gateway/alive has just given it the replies' fwmark.
// Otherwise a killed holder's kernel would accept connections until its lease ends, and nothing would replicate them. The client
// repeats the packet, which then reaches the next holder.
func (b *builder) demandProofOfLife() (rules []nf.Rule) {
	if !b.cfg.ProofOfLife {
		return nil
	}
	for _, first := range b.cfg.newConnections() {
		unproven := first
		unproven.NotMark = &b.replyMark
		rules = append(rules,
			nf.Rule{Match: unproven, Action: nf.Drop{}, Why: "the gateway's process has ended"},
			nf.Rule{Match: first, Action: nf.SetMark(b.noMark)})
	}
	return rules
}
