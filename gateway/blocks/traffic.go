package blocks

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/vip/layer2"
)

// A holder checks that the network carries a VIP and its block (a CIDR of further egress IPs) by pinging the routers from those
// addresses. If no reply comes, the routers may drop all their packets, or only filter pings. Real traffic tells which. This file
// has the two ways to measure it: nftables counters, and samples of TCP acknowledgements.

// traffic is a reading of the nftables counters of a block or VIP. They miss packets on the fast path, but each direction of a
// busy connection passes through netfilter once a second.
type traffic struct {
	sent    uint64 // TCP segments other than resets; UDP is left out, because a datagram may need no reply
	replies uint64
}

// The subjects of a pair of counters: a VIP's block, or the VIP itself.
const (
	ofBlock = "block"
	ofVIP   = "vip"
)

func counterNames(subject string, vip netip.Addr) (sent, replies string) {
	return fmt.Sprintf("%s_sent_%x", subject, vip.AsSlice()), fmt.Sprintf("%s_replies_%x", subject, vip.AsSlice())
}

// CounterChains returns the chains with those counters, for the gateway's table of one address family. Every block is counted. A
// VIP itself is counted only while its pings get no reply.
func (w *Watch) CounterChains(family inet.Family) []nf.Chain {
	out := nf.Chain{Name: "block-sent", Hook: nf.AfterQueue} // after SNAT
	in := nf.Chain{Name: "block-replies", Hook: nf.PreroutingMangle}
	out.Rules, in.Rules = w.vipCounterRules(family)
	zone := w.env.SNAT.Zone
	for _, vip := range w.env.Blocks.VIPs() {
		if !family.Has(vip) {
			continue
		}
		block := w.env.Blocks[vip]
		sent, replies := counterNames(ofBlock, vip)
		out.Rules = append(out.Rules, nf.Rule{
			Match: nf.Match{SrcNet: block, Zone: zone, Direction: nf.Original, Protocol: nf.Protocols{"tcp"}, NotReset: true},
			Count: sent,
		})
		in.Rules = append(in.Rules, nf.Rule{Match: nf.Match{DstNet: block, Zone: zone, Direction: nf.Reply}, Count: replies})
	}
	if out.Rules == nil {
		return nil
	}
	return []nf.Chain{out, in}
}

func (w *Watch) traffic(ctx context.Context, subject string, vip netip.Addr) (traffic, error) {
	counts, err := w.counters(ctx)
	sent, replies := counterNames(subject, vip)
	return traffic{counts[sent].Packets, counts[replies].Packets}, err
}

// progressWatch samples the TCP segments that arrive for a block or VIP. It runs only while nothing has proved that this
// holder's traffic passes.
type progressWatch struct {
	sample      *layer2.TCPSampler
	connections layer2.TCPProgress
}

func (p *progressWatch) start(h *layer2.Host, block netip.Prefix) (err error) {
	if p.sample == nil {
		p.sample, err = h.SampleTCP(block)
		p.connections = layer2.TCPProgress{}
	}
	return err
}

func (p *progressWatch) stop() {
	if p.sample != nil {
		p.sample.Close()
	}
	*p = progressWatch{}
}

// hasProgressed reports whether a partner has shown, since the previous call, that it receives this holder's packets. Either it
// has acknowledged more data, or it has sent more than it could without receiving acknowledgements.
func (p *progressWatch) hasProgressed() bool {
	return slices.ContainsFunc(p.read(), p.connections.Advances)
}

func (p *progressWatch) read() []layer2.Acknowledgement {
	if p.sample == nil {
		return nil
	}
	return p.sample.Read()
}
