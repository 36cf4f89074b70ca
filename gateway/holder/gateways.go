package holder

import (
	"cmp"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election/gossip"
	"github.com/sallyport/sallyport/host/status"
)

// Gateways returns the voting gateways, sorted by name.
func (o *Owner) Gateways() []status.Gateway {
	_, view := o.cfg.View()
	return o.electionLoop.electors.gateways(o.cfg.Gossip.Members(), o.cfg.NodeName, view.Nodes)
}

// gateways lists the gossip members whose votes count, and the configured voters from which no message has arrived. A gateway
// that has changed its address is listed only at the latest one.
func (e electors) gateways(members []gossip.Member, ownNode string, nodes []cluster.Node) (all []status.Gateway) {
	add := func(g status.Gateway) {
		if !slices.ContainsFunc(all, func(listed status.Gateway) bool { return listed.Name == g.Name }) {
			all = append(all, g)
		}
	}
	// Put the most recently heard members first.
	slices.SortStableFunc(members, func(a, b gossip.Member) int { return b.LastHeard.Compare(a.LastHeard) })
	for _, m := range members {
		g := status.Gateway{Name: cmp.Or(m.Name, m.Addr.Addr().String()), Addr: m.Addr.Addr()}
		if m.Self {
			g.Node = ownNode
		} else if i := slices.IndexFunc(nodes, func(n cluster.Node) bool { return slices.Contains(n.Addrs, g.Addr) }); i >= 0 {
			g.Node = nodes[i].Name
		}
		// e.has checks the sender of a message, by name or by address.
		if m.Self || e.has(gossip.Message{From: m.Name, Addr: m.Addr}) {
			add(g)
		}
	}
	for _, name := range e.names {
		add(status.Gateway{Name: name})
	}
	slices.SortFunc(all, func(a, b status.Gateway) int { return strings.Compare(a.Name, b.Name) })
	return all
}
