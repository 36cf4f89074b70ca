package steer

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// Table returns the agent's nftables table for one address family's part of a plan. The table sends the selected pods' packets
// into the tunnel, and accepts the packets that come back.
//
// A classifier, a set of nftables maps, finds the VIP for a new connection by its source and destination. Each VIP has a mark. As
// the fwmark it routes a packet to that VIP, and as the ct mark it "pins" the connection to that VIP.
//
// vips has the mark of each VIP that this node can route to. unknownPods has the node's pod CIDRs and the pods known in them;
// other senders in those CIDRs cannot reach the routes' destinations. marked has the ct marks and pod addresses of earlier plans,
// whose connections may still be open.
func Table(cfg tunnel.Config, v6 bool, plan cluster.Plan, unknownPods cluster.UnknownPodRanges, vips []tunnel.PolicyRoute, marked Marked) nf.Table {
	b := newBuilder(cfg, v6, plan, vips, marked)
	drops := newUnmatchedDrops(plan, unknownPods)

	// Each step returns a struct of nftables chains.
	rejects := b.rejectWithoutVIP()                                 // stops the packets of routes that have no VIP
	classify := b.classifyConnections(rejects.targets, drops.rules) // gives a selected pod's packet its VIP's mark
	send := b.sendMarked()                                          // lets marked packets leave only through the tunnel
	receive := b.receiveFromTunnel()                                // checks incoming tunnel packets, outer and inner
	callbacks := b.receiveCallbacks()                               // a callback is a partner's inbound connection to a VIP
	icmpErrors := b.sendOwnErrors()                                 // tunnels this node's ICMP errors about replies

	return nf.Table{
		Name: TableName, IPv6: v6, VIPs: b.vipTunnelAddrs,
		Sets:        slices.Concat(b.nodeSets(unknownPods), drops.sets, b.marked.sets(v6)),
		Classifiers: append([]nf.Classifier{cluster.LayeredClassifier(routeClassifier, plan.WithChosenVIPs(), b.classifierValue)}, drops.classifiers...),
		Counters:    []string{MissedTunnel, UnknownSender, UnknownPod, NoConnection, NoVIPInFamily, NotSelected, UnknownGateway, NoRoute, ByIPVS},
		// The kernel gets the chains in this order. The first line has base chains. The function that builds a chain explains it.
		Chains: slices.Concat(
			[]nf.Chain{receive.prerouting, receive.input, send.output, classify.prerouting, icmpErrors.output, b.filterForwarded(), callbacks.keepDestination, send.keepSource},
			[]nf.Chain{callbacks.anyReply, callbacks.markedReply, receive.inner, receive.poolProbe, callbacks.markedIn, callbacks.newCall, receive.unknownSender, send.markedOut},
			b.chainsOfVIPs(),
			[]nf.Chain{receive.atPort, callbacks.called, icmpErrors.byConnVIP}, // these choose among the chains of the VIPs
			protectConnMarks(cfg.Device, b.noMark, b.chainForPinned),           // against the host's CONNMARK --save-mark rules
			rejects.chains,
			[]nf.Chain{classify.foreignMark}, // reclassifies if other software has replaced the ct mark
			drops.chains,
		),
	}
}

// builder has the values that all chains of the table need. Its methods in outbound.go and inbound.go build those chains.
type builder struct {
	cfg    tunnel.Config
	v6     bool
	plan   cluster.Plan
	vips   []tunnel.PolicyRoute
	marked Marked

	noMark         nf.Masked // matches a fwmark or ct mark in which Sallyport's bits are zero
	tcp, udp, icmp nf.Protocols
	markOfVIP      map[netip.Addr]uint32 // by VIP
	vipTunnelAddrs []netip.Addr          // the outer destination of each VIP's tunnel packets (PolicyRoute.Inside)

	// Each of these three maps a VIP's mark to the name of one of its chains (see chainsOfVIPs): that for a new connection, for a
	// pinned one, and for a callback.
	chainForNew, chainForPinned, chainForCallback map[uint32]string
	// chainByOuterSource maps a VIP's tunnel address to the chain for the tunnel packets from that address.
	chainByOuterSource nf.GotoBySource
}

func newBuilder(cfg tunnel.Config, v6 bool, plan cluster.Plan, vips []tunnel.PolicyRoute, marked Marked) *builder {
	b := &builder{
		cfg: cfg, v6: v6, plan: plan, vips: vips, marked: marked.With(cfg.Marks, plan, vips),
		noMark: nf.Masked{Mask: cfg.Marks.Mask}, tcp: nf.Protocols{"tcp"}, udp: nf.Protocols{"udp"}, icmp: nf.ICMP(v6),
		markOfVIP: map[netip.Addr]uint32{}, chainForNew: map[uint32]string{}, chainForPinned: map[uint32]string{}, chainForCallback: map[uint32]string{}, chainByOuterSource: nf.GotoBySource{},
	}
	for _, v := range vips {
		vip := v.VIP.String()
		b.markOfVIP[v.VIP], b.vipTunnelAddrs = v.Mark, append(b.vipTunnelAddrs, v.Inside)
		b.chainForNew[v.Mark], b.chainForPinned[v.Mark], b.chainForCallback[v.Mark] = toVIPPrefix+vip, toVIPPrefix+"pinned-"+vip, "called-by-"+vip
		// Leave out a VIP whose tunnel address is, by mistake, also a node's address (InsideIsNodeAddr). Tunnel packets from that
		// address may be replies through other VIPs of that node, and must not be taken for callbacks of this VIP.
		if !v.InsideIsNodeAddr {
			b.chainByOuterSource[v.Inside] = fromVIPPrefix + vip
		}
	}
	return b
}

func (b *builder) mark(value uint32) nf.Masked { return nf.Masked{Value: value, Mask: b.noMark.Mask} }

// noVIPMark is the fwmark of a packet whose route has no VIP of this address family. It must differ from every VIP's mark, so it
// borrows the one that gateways use for replies (ReplySlot).
func (b *builder) noVIPMark() nf.Masked { return b.mark(b.cfg.Marks.Value(b.cfg.Marks.ReplySlot())) }

// blockedValue is the classifier's value for a route whose packets are dropped. It is no VIP's mark.
func (b *builder) blockedValue() uint32 { return ^b.noMark.Mask }

// classifierValue returns the classifier's value for a route's packets.
func (b *builder) classifierValue(r cluster.PlannedRoute) uint32 {
	if r.BlocksOnly && !r.Rejects { // a placeholder that only drops traffic, as for a deleted or invalid route
		return b.blockedValue()
	}
	if mark, known := b.markOfVIP[r.VIP()]; known {
		return mark
	}
	return b.noVIPMark().Value
}

// nodeSets returns the sets by which tunnel packets are checked. nodeSet has the nodes, and tunnelEndSet the nodes and the VIPs;
// they are for outer sources. innerDstSet has the nodes and this node's pods, as inner destinations.
func (b *builder) nodeSets(unknownPods cluster.UnknownPodRanges) []nf.Set {
	return []nf.Set{
		// plan.Peers are the addresses of all nodes. The VIPs' tunnel addresses are left out of nodeSet, because a cloud
		// provider may list a VIP as an address of the node that holds it.
		{Name: nodeSet, Addrs: slices.DeleteFunc(slices.Clone(b.plan.Peers), func(a netip.Addr) bool { return b.chainByOuterSource[a] != "" })},
		{Name: innerDstSet, Addrs: cluster.SortedAddrs(slices.Concat(unknownPods.Known, b.plan.Peers)), Inner: true},
		{Name: tunnelEndSet, Addrs: cluster.SortedAddrs(slices.Concat(b.vipTunnelAddrs, b.plan.Peers))},
	}
}

// chainsOfVIPs returns the chains that set a VIP's mark: two for outbound packets, and two for callbacks.
func (b *builder) chainsOfVIPs() (chains []nf.Chain) {
	for _, v := range b.vips {
		m := b.mark(v.Mark)
		chains = append(chains,
			// A connection that has the ct mark already needs only the fwmark.
			nf.Chain{Name: b.chainForPinned[v.Mark], Rules: []nf.Rule{{Action: nf.SetMark(m)}}},
			nf.Chain{Name: b.chainForNew[v.Mark], Rules: []nf.Rule{
				{Action: nf.SetMark(m)},
				{Action: nf.SetConnMark(m), Why: "pin the connection to this VIP"},
			}},
			// A callback's first tunnel packets have the VIP as their outer source. This chain gives them that VIP's fwmark,
			// which survives decapsulation. The next chain then copies it to the connection.
			nf.Chain{Name: fromVIPPrefix + v.VIP.String(), Rules: []nf.Rule{{Action: nf.SetMark(m)}, {Action: nf.NoTrack{}}}},
			nf.Chain{Name: b.chainForCallback[v.Mark], Rules: []nf.Rule{
				{Action: nf.SetConnMark(m)},
				{Action: nf.SetMark(b.noMark), Why: "the fwmark has identified the VIP and is no longer needed"},
			}},
		)
	}
	return chains
}
