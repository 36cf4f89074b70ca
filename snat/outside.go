package snat

import (
	"slices"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// OutsideChains returns the chains that only a gateway outside the cluster needs. Unlike a node, it has no agent to drop
// packets that were tunnelled to the host's own address, so the host would forward those for any sender. It also lacks the
// CNI's routes to the pods, by which ICMP errors such as "fragmentation needed" reach them.
func OutsideChains(cfg Config, v6 bool) []nf.Chain {
	if !slices.ContainsFunc(cfg.Nodes, func(n cluster.Node) bool { return n.Outside && n.Name == cfg.Node }) {
		return nil
	}
	noMark := nf.Masked{Mask: cfg.Tunnel.Marks.Mask}
	return []nf.Chain{
		{Name: "outside-in", Hook: nf.PreroutingRaw, Rules: []nf.Rule{
			{Match: nf.Match{In: cfg.Tunnel.Device, Mark: &noMark}, Count: RefusedUnmatched, Action: nf.Drop{}, Why: "this host has no pods, so the tunnel ends only at a VIP"},
		}},
		{Name: "outside-errors", Hook: nf.OutputRoute, Rules: []nf.Rule{
			{Match: nf.Match{Protocol: nf.ICMP(v6), Zone: cfg.Zone, DstSet: podSet}, Action: nf.SetMark(cfg.ReplyMark()), Why: "send ICMP errors to pods through the tunnel"},
		}},
	}
}
