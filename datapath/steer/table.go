package steer

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// Table returns the agent's main nftables table. The table sends the selected pods' packets into the tunnel, accepts the packets
// that come back, and has the node's holds.
//
// A classifier, a set of nftables maps, finds the VIP for a new connection by its source and destination. Each VIP has a mark. As
// the fwmark it routes a packet to that VIP, and as the ct mark it "pins" the connection to that VIP.
func (n Node) Table() nf.Table {
	b := newBuilder(n)

	// Each step returns a struct of nftables chains.
	rejects := b.rejectWithoutVIP()                    // stops the packets of routes that have no VIP
	classify := b.classifyConnections(rejects.targets) // gives a selected pod's packet its VIP's mark
	send := b.sendMarked()                             // lets marked packets leave only through the tunnel
	receive := b.receiveFromTunnel()                   // checks incoming tunnel packets, outer and inner
	callbacks := b.receiveCallbacks()                  // a callback is a partner's inbound connection to a VIP
	icmpErrors := b.sendOwnErrors()                    // tunnels this node's ICMP errors about replies

	t := nf.Table{
		Name: TableName, Family: b.Family, VIPs: b.vipTunnelAddrs,
		Sets:        slices.Concat(b.nodeSets(), b.Marked.sets(b.Family)),
		Classifiers: []nf.Classifier{cluster.LayeredClassifier(routeClassifier, b.Plan.WithChosenVIPs(), b.classifierValue)},
		Counters:    []string{MissedTunnel, UnknownSender, UnknownPod, NoConnection, NoVIPInFamily, NotSelected, UnknownGateway, NoRoute, ByIPVS},
		// The kernel gets the chains in this order. The first line has base chains. The function that builds a chain explains it.
		Chains: slices.Concat(
			[]nf.Chain{receive.prerouting, receive.input, send.output, classify.prerouting, icmpErrors.output, b.filterForwarded(), callbacks.keepDestination, send.keepSource},
			[]nf.Chain{callbacks.anyReply, callbacks.markedReply, receive.inner, receive.poolProbe, callbacks.markedIn, callbacks.newCall, receive.unknownSender, send.markedOut},
			b.chainsOfVIPs(),
			[]nf.Chain{receive.atPort, callbacks.called, icmpErrors.byConnVIP}, // these choose among the chains of the VIPs
			protectConnMarks(b.Tunnel.Device, b.noMark, b.chainForPinned),      // against the host's CONNMARK --save-mark rules
			rejects.chains,
			[]nf.Chain{b.foreignMark(classify.routeLookup)},
		),
	}
	b.addHolds(&t)
	b.addJudge(&t, classify.routeLookup)
	if b.IPVS {
		b.addIPVS(&t)
	}
	return t
}

// builder has the values that all chains of a table need. Its methods build those chains.
type builder struct {
	Node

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

func newBuilder(n Node) *builder {
	n.Marked = n.Marked.With(n.Tunnel.Marks, n.Plan, n.VIPs)
	b := &builder{
		Node: n, noMark: nf.Masked{Mask: n.Tunnel.Marks.Mask},
		tcp: nf.Protocols{"tcp"}, udp: nf.Protocols{"udp"}, icmp: nf.ICMP(n.Family),
		markOfVIP: map[netip.Addr]uint32{}, chainForNew: map[uint32]string{}, chainForPinned: map[uint32]string{},
		chainForCallback: map[uint32]string{}, chainByOuterSource: nf.GotoBySource{},
	}
	for _, v := range n.VIPs {
		vip := v.VIP.String()
		b.markOfVIP[v.VIP], b.vipTunnelAddrs = v.Mark, append(b.vipTunnelAddrs, v.Inside)
		b.chainForNew[v.Mark] = toVIPPrefix + vip
		b.chainForPinned[v.Mark] = toVIPPrefix + "pinned-" + vip
		b.chainForCallback[v.Mark] = "called-by-" + vip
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
func (b *builder) noVIPMark() nf.Masked {
	return b.mark(b.Tunnel.Marks.Value(b.Tunnel.Marks.ReplySlot()))
}

// classifierValue returns the classifier's value for a route's packets.
func (b *builder) classifierValue(r cluster.PlannedRoute) uint32 {
	if mark, known := b.markOfVIP[r.VIP()]; known {
		return mark
	}
	return b.noVIPMark().Value
}

// nodeSets returns the sets by which tunnel packets are checked. nodeSet has the nodes, and tunnelEndSet the nodes and the VIPs;
// they are for outer sources. innerDstSet has the nodes and this node's pods, as inner destinations.
func (b *builder) nodeSets() []nf.Set {
	hasOwnChain := func(a netip.Addr) bool { return b.chainByOuterSource[a] != "" }
	return []nf.Set{
		// plan.Peers are the addresses of all nodes. The VIPs' tunnel addresses are left out of nodeSet, because a cloud
		// provider may list a VIP as an address of the node that holds it.
		{Name: nodeSet, Addrs: slices.DeleteFunc(slices.Clone(b.Plan.Peers), hasOwnChain)},
		{Name: innerDstSet, Addrs: cluster.SortedAddrs(slices.Concat(b.Pods.Known, b.Plan.Peers)), Inner: true},
		{Name: tunnelEndSet, Addrs: cluster.SortedAddrs(slices.Concat(b.vipTunnelAddrs, b.Plan.Peers))},
	}
}

// chainsOfVIPs returns the chains that set a VIP's mark: two for outbound packets, and two for callbacks.
func (b *builder) chainsOfVIPs() (chains []nf.Chain) {
	for _, v := range b.VIPs {
		m := b.mark(v.Mark)
		chains = append(chains,
			// A connection that has the ct mark already needs only the fwmark.
			nf.Chain{Name: b.chainForPinned[v.Mark], Rules: []nf.Rule{{Action: nf.SetMark(m)}}},
			nf.Chain{Name: b.chainForNew[v.Mark], Rules: []nf.Rule{
				b.judgeIfEstablished(),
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
