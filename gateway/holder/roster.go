package holder

import (
	"fmt"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election/gossip"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/vip"
)

// roster lists the gateways that could hold a VIP, alive or not, with their nodes. It serves to match gateways against two
// options of --vip: node= restricts a VIP to some nodes, and prefer= names the preferred ones.
type roster []gatewayNode

// gatewayNode is a gateway and the node that it runs on.
type gatewayNode struct {
	name string // "" for a --join address that has never answered
	node cluster.Node
}

// roster returns the gateways that are not vote-only. It returns nil if no VIP has the option node= or prefer= in --vip.
func (o *Owner) roster() roster {
	if !slices.ContainsFunc(o.cfg.VIPs, vip.VIP.SelectsNodes) {
		return nil
	}
	_, view := o.cfg.View()
	own, _ := o.watch.exclusions.ownNode()
	return newRoster(o.cfg.Gossip.Members(), own, view.Nodes, o.cfg.VoteOnlyNodes)
}

// newRoster builds the roster from the members of the gateways' gossip group. own is this gateway's node, and voteOnly names the
// nodes whose gateways never hold a VIP.
//
// members can have duplicates: a gateway may have moved to another node, and a node may have several addresses. Of the members
// with the same name or node, only the most recently heard one is listed.
func newRoster(members []gossip.Member, own cluster.Node, nodes []cluster.Node, voteOnly []string) (all roster) {
	slices.SortStableFunc(members, func(a, b gossip.Member) int { return b.LastHeard.Compare(a.LastHeard) })
	for _, m := range members {
		g := gatewayNode{name: m.Name, node: cluster.Node{Name: m.Name}}
		if m.Self {
			g.node = own
		} else if i := slices.IndexFunc(nodes, func(n cluster.Node) bool { return slices.Contains(n.Addrs, m.Addr.Addr()) }); i >= 0 {
			g.node = nodes[i]
		}
		if !slices.ContainsFunc(all, func(other gatewayNode) bool {
			return other.node.Name == g.node.Name || g.name != "" && other.name == g.name
		}) {
			all = append(all, g)
		}
	}
	return slices.DeleteFunc(all, func(g gatewayNode) bool { return slices.Contains(voteOnly, g.node.Name) })
}

func (r roster) matching(terms cluster.NodeTerms) roster {
	return slices.DeleteFunc(slices.Clone(r), func(g gatewayNode) bool { return !terms.Match(g.node) })
}

func (r roster) names() (names []string) {
	for _, g := range r {
		names = append(names, g.name)
	}
	return names
}

func (r roster) nodes() (names []string) {
	for _, g := range r {
		names = append(names, g.node.Name)
	}
	slices.Sort(names)
	return names
}

// checkSelector returns an error if a node= option matches fewer than two gateways, so that the VIP could not fail over. Each of
// the option's terms is a node's name or a label. One match is allowed if the only term is that node's name.
func (r roster) checkSelector(terms cluster.NodeTerms) error {
	const cure = "correct node=, or run gateways on two nodes that match"
	switch nodes := r.matching(terms).nodes(); {
	case len(nodes) == 0:
		return fmt.Errorf("no gateway that may hold VIPs runs on a node that matches %s: %s", terms, cure)
	case len(nodes) == 1 && !slices.Equal(nodes, terms):
		return fmt.Errorf("only the gateway on %s matches %s: %s", nodes[0], terms, cure)
	}
	return nil
}

// describe returns the nodes that match the VIP's node= and prefer= options, for the status, or nil if it has neither.
func (r roster) describe(v vip.VIP) *status.Nodes {
	if !v.SelectsNodes() {
		return nil
	}
	return &status.Nodes{Terms: v.Nodes, Matching: r.matching(v.Nodes).nodes(), Prefer: v.Prefer, Preferred: r.preferred(v).nodes()}
}

// preferred returns the gateways that prefer= names, and that node= does not exclude.
func (r roster) preferred(v vip.VIP) roster {
	if v.Nodes != nil {
		r = r.matching(v.Nodes)
	}
	return r.matching(v.Prefer)
}
