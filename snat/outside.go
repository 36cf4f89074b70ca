package snat

import (
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// OutsideChains returns the chains that only a gateway outside the cluster needs. It returns nil for any other gateway.
//
// A packet can be tunnelled to the host's own address instead of a VIP. On a node, the agent drops such a packet if it belongs
// to no known connection. An outside host has no agent, and would forward the packet for any sender.
//
// An outside host also lacks the CNI's routes to the pods. So its ICMP errors, such as "fragmentation needed", can reach a pod
// only through the tunnel.
func OutsideChains(cfg Config, family inet.Family) []nf.Chain {
	if !slices.ContainsFunc(cfg.Nodes, func(n cluster.Node) bool { return n.Outside && n.Name == cfg.Node }) {
		return nil
	}
	noMark := nf.Masked{Mask: cfg.Tunnel.Marks.Mask} // a packet that was tunnelled to a VIP has that VIP's fwmark
	return []nf.Chain{
		{Name: "outside-in", Hook: nf.PreroutingRaw, Rules: []nf.Rule{
			{
				Match: nf.Match{In: cfg.Tunnel.Device, Mark: &noMark}, Count: RefusedUnmatched,
				Action: nf.Drop{}, Why: "this host has no pods, so the tunnel ends only at a VIP",
			},
		}},
		{Name: "outside-errors", Hook: nf.OutputRoute, Rules: []nf.Rule{
			{
				Match:  nf.Match{Protocol: nf.ICMP(family), Zone: cfg.Zone, DstSet: podSet},
				Action: nf.SetMark(cfg.ReplyMark()), Why: "send ICMP errors to pods through the tunnel",
			},
		}},
	}
}
