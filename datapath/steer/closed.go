package steer

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// Without the agent's main table, the selected pods' packets would leave by the node's usual route. This file builds the three
// substitutes that keep the node failing closed: two tables that only filter, and the CIDRs for kernel routes.

// The names of the tables that Guard and Fallback return.
const (
	GuardName    = TableName + "_guard"
	FallbackName = TableName + "_shut"
)

// Guard returns a table for the time after other software has removed the main table. It drops the packets that the main table
// would have tunnelled or held back. It runs at the forward hook, where the main table has already dropped those packets, or
// routed them to the tunnel device. So it drops nothing while the main table exists.
func (n Node) Guard() nf.Table {
	b := newBuilder(n)
	missed := nf.Chain{
		Name: MissedTunnel, Rules: []nf.Rule{{Count: MissedTunnel, Action: nf.Drop{}, Why: "the steering rules are missing"}},
	}
	callbacks := b.receiveCallbacks()
	steered := &nf.MaskedValues{Mask: b.noMark.Mask, Values: b.Marked.Values}

	rules := []nf.Rule{{Match: nf.Match{NotMark: &b.noMark}, Action: nf.Return{}}}
	if b.Inlets {
		rules = append(rules, b.awaitTrackedCopy())
	}
	rules = append(rules,
		nf.Rule{Match: nf.Match{Direction: nf.Reply}, Action: nf.Goto{Chain: callbacks.anyReply.Name}},
		nf.Rule{Match: nf.Match{State: nf.Established, ConnMark: &b.noMark}, Action: nf.Return{}},
		nf.Rule{Match: nf.Match{OriginalSrcSet: senderSet, ConnMarkIn: steered}, Action: nf.Goto{Chain: missed.Name}},
	)
	rules = append(rules, b.exemptLocalDestinations(nf.Return{})...)
	rules = append(rules,
		nf.Rule{Match: nf.Match{State: nf.Established, NotSrcSet: senderSet}, Action: nf.Return{}},
		nf.Rule{Match: nf.Match{State: nf.Established}, Action: nf.Goto{Chain: foreignMarkChain}},
	)

	t := b.closed(GuardName, rules, missed)
	t.Sets = append(t.Sets, b.Marked.sets(b.Family)...)
	t.Chains = append(t.Chains, b.foreignMark(lookUpRoute(missed.Name)), callbacks.anyReply, callbacks.markedReply,
		// This chain gets the pods' replies to callbacks, which the main table would have sent into the tunnel.
		nf.Chain{Name: byConnVIPChain, Rules: []nf.Rule{
			{Match: nf.Match{DstSet: KnownPodSet}, Action: nf.Return{}},
			{Match: nf.Match{ConnMarkIn: steered}, Action: nf.Goto{Chain: missed.Name}},
		}},
	)
	return t
}

// Fallback returns the table to install if the kernel does not accept the main table. It needs no NAT. It rejects the new
// connections that the main table would send into the tunnel, and has the same holds.
func (n Node) Fallback() nf.Table {
	b := newBuilder(n)
	rules := append([]nf.Rule{
		{Match: nf.Match{Direction: nf.Reply}, Action: nf.Return{}},
		{Match: nf.Match{State: nf.Established}, Action: nf.Return{}},
	}, b.exemptLocalDestinations(nf.Return{})...)
	refused := nf.Chain{
		Name: "refused", Rules: []nf.Rule{{Count: NoVIPInFamily, Action: nf.Reject{}, Why: "the steering rules were refused"}},
	}
	t := b.closed(FallbackName, rules, refused)
	t.Sets = append(t.Sets, b.nodeSets()...) // for CheckSources
	return t
}

// closed returns a table that steers nothing. It lets the packets of the tunnel device pass, because a main table may be in the
// kernel too. Other forwarded packets pass the rules in first. Those that match a route then go to the chain routed, and the rest
// to the holds.
func (b *builder) closed(name string, first []nf.Rule, routed nf.Chain) nf.Table {
	tunnelled := []nf.Rule{
		{Match: nf.Match{Out: b.Tunnel.Device}, Action: nf.Return{}},
		{Match: nf.Match{In: b.Tunnel.Device}, Action: nf.Return{}},
	}
	rules := slices.Concat(tunnelled, first, []nf.Rule{{Action: lookUpRoute(routed.Name)}}, b.holdNewConnections())
	t := nf.Table{
		Name: name, Family: b.Family, VIPs: b.vipTunnelAddrs, Classifiers: []nf.Classifier{b.anyRoute(routeClassifier)},
		Chains: []nf.Chain{{Name: "forward", Hook: nf.ForwardFilter, Rules: rules}, routed},
	}
	b.addHolds(&t)
	return t
}

// anyRoute returns a classifier that matches a packet if a route of its pod does.
func (b *builder) anyRoute(name string) nf.Classifier {
	return cluster.LayeredClassifier(name, b.Plan, func(cluster.PlannedRoute) uint32 { return cluster.Matched })
}

func lookUpRoute(chain string) nf.Classify {
	return nf.Classify{By: routeClassifier, To: map[uint32]string{cluster.Matched: chain}}
}

// BlockedCIDRs returns the traffic that kernel routes must block if nftables cannot, as when the Fallback table fails too. Such
// routes block every destination for every source, on all ports. So they leave out the holds that would then cut off other pods,
// such as those of exclusive routes.
func (n Node) BlockedCIDRs() (sources, destinations []netip.Prefix) {
	routes := cluster.Hold{From: cluster.Senders{Pods: n.Plan.PodAddrs()}, To: newBuilder(n).anyRoute("")}
	var from []nf.Target
	for _, h := range append([]cluster.Hold{routes}, n.Holds...) {
		if h.Kind != routes.Kind && !h.StandsForARoute() {
			continue
		}
		for _, pod := range singleAddrs(h.From.Pods) {
			from = append(from, nf.Target{CIDR: pod})
		}
		for _, cidr := range h.From.UnknownIn {
			from = append(from, nf.Target{CIDR: cidr, Except: singleAddrs(n.Pods.Known)})
		}
		targets := slices.Concat(slices.Concat(h.To.Classes...), h.To.DefaultTargets)
		destinations = append(destinations, nf.Cover(targets, h.To.Except...)...)
	}
	to := make([]nf.Target, len(destinations))
	for i, cidr := range destinations {
		to[i].CIDR = cidr
	}
	return nf.Cover(from), nf.Cover(to) // Cover turns targets with exceptions into plain, disjoint CIDRs
}

func singleAddrs(addrs []netip.Addr) []netip.Prefix {
	prefixes := make([]netip.Prefix, len(addrs))
	for i, a := range addrs {
		prefixes[i] = netip.PrefixFrom(a, a.BitLen())
	}
	return prefixes
}
