package agent

import (
	"context"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host"
	"github.com/sallyport/sallyport/host/reconcile"
	"github.com/sallyport/sallyport/steer"
)

// OutsideGateway returns the HTTP address of an outside gateway, if possible in the family of --node-ip.
func (a *Agent) OutsideGateway(name string) (netip.AddrPort, bool) {
	for _, h := range a.cfg.Outside {
		if h.Name == name {
			i := slices.IndexFunc(h.Addrs, func(addr netip.Addr) bool { return addr.Is6() == a.cfg.NodeIP.Is6() })
			return netip.AddrPortFrom(h.Addrs[max(i, 0)], a.cfg.OutsideHTTPPort), true
		}
	}
	return netip.AddrPort{}, false
}

// outsidePart reports a holder that this agent's list of outside gateways lacks. The holder cannot know that itself.
func (a *Agent) outsidePart() part {
	if len(a.cfg.Outside) == 0 {
		return part{}
	}
	var unlisted strangers
	count := func(ctx context.Context) {
		if dropped, err := a.filter.Counters(ctx); err == nil { // Status reports the error
			unlisted.count(dropped[steer.UnknownGateway].Packets, nil)
		}
	}
	return part{
		Tasks: []host.Task{{Name: "unlisted gateways", Run: host.Infallible(func(ctx context.Context) { reconcile.Every(ctx, countStrangersEvery, count) })}},
		Problems: sources{func() []cluster.Problem {
			if !unlisted.lasting() {
				return nil
			}
			return []cluster.Problem{{
				Object: cluster.KindNode.Named(a.cfg.NodeName), Field: "--outside-gateways", Reason: cluster.Misconfigured, Effect: cluster.Drop,
				Message: "the node keeps dropping tunnel packets from an unlisted address (" + steer.Stranger + "): list each gateway's address, and allow no NAT between gateways and nodes",
			}}
		}},
	}
}
