package steer

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// Table returns the agent's nftables table for one address family's part of a plan. vips are the VIPs that this node has policy
// routes for. h has the pod CIDRs in which packets from unknown pods are dropped. marked describes the connections that earlier
// plans have marked.
func Table(cfg tunnel.Config, v6 bool, plan cluster.Plan, h cluster.UnknownPodRanges, vips []tunnel.PolicyRoute, marked Marked) nf.Table {
	b := newBuilder(cfg, v6, plan, vips, marked)
	back := holdBackOf(plan, h)

	noVIP := b.rejectWithoutVIP()
	classify := b.classifyConnections(noVIP.targets, back.rules)
	send := b.sendMarked()
	receive := b.receiveFromTunnel()
	calls := b.receiveCallbacks()
	errors := b.sendOwnErrors()

	return nf.Table{
		Name: TableName, IPv6: v6, VIPs: b.insides,
		Sets:        slices.Concat(b.nodeSets(h), back.sets, b.marked.sets(v6)),
		Classifiers: append([]nf.Classifier{cluster.LayeredClassifier(classifier, plan.Chosen(), b.markOf)}, back.classifiers...),
		Counters:    []string{Strayed, Stranger, Unknown, Unmatched, Shut, NotSelected, UnknownGateway, NoRoute, ByIPVS},
		// The kernel gets the chains in this order.
		Chains: slices.Concat(
			[]nf.Chain{receive.prerouting, receive.input, send.output, classify.prerouting, errors.output, b.filterForwarded(), calls.keepDestination, send.keepSource},
			[]nf.Chain{calls.anyReply, calls.markedReply, receive.inner, receive.poolProbe, calls.markedIn, calls.newCall, receive.stranger, send.markedOut},
			b.chainsOfVIPs(),
			[]nf.Chain{receive.atPort, calls.called, errors.byItsVIP},
			aroundSavedMarks(cfg.Device, b.none, b.toPinned),
			noVIP.chains,
			[]nf.Chain{classify.foreignMark},
			back.chains,
		),
	}
}

// builder has the values that the functions which build the table's chains share. Those are in outbound.go and inbound.go.
type builder struct {
	cfg    tunnel.Config
	v6     bool
	plan   cluster.Plan
	vips   []tunnel.PolicyRoute
	marked Marked

	none           nf.Masked // matches a fwmark or ct mark in which Sallyport's bits are zero
	tcp, udp, icmp nf.Protocols
	marks          map[netip.Addr]uint32 // by VIP
	insides        []netip.Addr          // the VIPs' tunnel addresses

	// The names of the chains of chainsOfVIPs, by a VIP's mark: for a new connection, for one that is pinned to the VIP, and
	// for a callback. chainByOuterSource finds the chain by a tunnel packet's source instead.
	toNew, toPinned, calledBy map[uint32]string
	fromVIP                   nf.GotoBySource
}

func newBuilder(cfg tunnel.Config, v6 bool, plan cluster.Plan, vips []tunnel.PolicyRoute, marked Marked) *builder {
	b := &builder{
		cfg: cfg, v6: v6, plan: plan, vips: vips, marked: marked.With(cfg.Marks, plan, vips),
		none: nf.Masked{Mask: cfg.Marks.Mask}, tcp: nf.Protocols{"tcp"}, udp: nf.Protocols{"udp"}, icmp: nf.ICMP(v6),
		marks: map[netip.Addr]uint32{}, toNew: map[uint32]string{}, toPinned: map[uint32]string{}, calledBy: map[uint32]string{}, fromVIP: nf.GotoBySource{},
	}
	for _, v := range vips {
		vip := v.VIP.String()
		b.marks[v.VIP], b.insides = v.Mark, append(b.insides, v.Inside)
		b.toNew[v.Mark], b.toPinned[v.Mark], b.calledBy[v.Mark] = toVIP+vip, toVIP+"pinned-"+vip, "called-by-"+vip
		if !v.OfNode { // otherwise Inside is a node's: replies through its other VIPs would pass for this one's callbacks
			b.fromVIP[v.Inside] = atPortFrom + vip
		}
	}
	return b
}

func (b *builder) mark(value uint32) nf.Masked { return nf.Masked{Value: value, Mask: b.none.Mask} }

// noVIPMark is the fwmark of a packet whose route has no VIP of this address family.
func (b *builder) noVIPMark() nf.Masked { return b.mark(b.cfg.Marks.Value(b.cfg.Marks.Down())) }

// blockedValue is the classifier's value for a route that is not in effect. It is no VIP's mark.
func (b *builder) blocked() uint32 { return ^b.none.Mask }

// markOf returns the classifier's value for a route's packets.
func (b *builder) markOf(r cluster.PlannedRoute) uint32 {
	if r.Blocks && !r.Rejects {
		return b.blocked()
	}
	if mark, known := b.marks[r.VIP()]; known {
		return mark
	}
	return b.noVIPMark().Value
}

// nodeSets returns the sets of the addresses that may send and receive tunnel packets.
func (b *builder) nodeSets(h cluster.UnknownPodRanges) []nf.Set {
	return []nf.Set{
		// A cloud provider may list a VIP as an address of the node that holds it.
		{Name: peers, Addrs: slices.DeleteFunc(slices.Clone(b.plan.Peers), func(a netip.Addr) bool { return b.fromVIP[a] != "" })},
		{Name: receivers, Addrs: cluster.SortedAddrs(slices.Concat(h.Known, b.plan.Peers)), Inner: true},
		{Name: remotes, Addrs: cluster.SortedAddrs(slices.Concat(b.insides, b.plan.Peers))},
	}
}

// chainsOfVIPs returns the chains that set a VIP's mark: two for outbound packets, and two for callbacks.
func (b *builder) chainsOfVIPs() (chains []nf.Chain) {
	for _, v := range b.vips {
		m := b.mark(v.Mark)
		chains = append(chains,
			// A connection that has the ct mark already needs only the fwmark.
			nf.Chain{Name: b.toPinned[v.Mark], Rules: []nf.Rule{{Action: nf.SetMark(m)}}},
			nf.Chain{Name: b.toNew[v.Mark], Rules: []nf.Rule{
				{Action: nf.SetMark(m)},
				{Action: nf.SetConnMark(m), Why: "pin the connection to this VIP"},
			}},
			// The first packets of a partner that connects to a VIP have the VIP as the tunnel's outer source. They get that
			// VIP's mark, which survives decapsulation and is then copied to the connection.
			nf.Chain{Name: atPortFrom + v.VIP.String(), Rules: []nf.Rule{{Action: nf.SetMark(m)}, {Action: nf.NoTrack{}}}},
			nf.Chain{Name: b.calledBy[v.Mark], Rules: []nf.Rule{
				{Action: nf.SetConnMark(m)},
				{Action: nf.SetMark(b.none), Why: "the fwmark has identified the VIP and is no longer needed"},
			}},
		)
	}
	return chains
}
