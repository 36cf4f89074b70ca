package snat

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/rootonly"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// Table returns a gateway's nftables table for one address family. plan has only that family's addresses. vips are the VIPs that
// the gateway may hold, each with its mark: the value that identifies the VIP in a packet's fwmark and a connection's ct mark.
//
// A packet costs the same however many VIPs there are: no chain on its path has a rule per VIP.
func Table(cfg Config, family inet.Family, plan cluster.Plan, vips []tunnel.PolicyRoute) nf.Table {
	// In a cloud, the kernel may see only a private address that the cloud maps to the VIP (an anchor). The rules for callbacks
	// (inbound connections to a VIP) and for destinations that are short of source ports must use that address.
	plan.Callbacks, cfg.Crowded = atAnchors(vips, plan.Callbacks, cfg.Crowded)
	b := newBuilder(cfg, family, plan, vips)

	var vipChains []nf.Chain
	var sockets []nf.SocketSet
	for _, v := range vips {
		// A pool is the VIPs of a route that has several. The pool rules allow such a route's connections through this VIP. The
		// reserve rules keep SNAT from using the ports at which the VIP accepts callbacks.
		poolRules, poolChains := admitPools(plan, v.VIP, b.mark(v.Mark), b.replyMark, b.countByRoute)
		reserveRules, reserveSets := reservePorts(cfg, v.Source(), plan.Callbacks)
		sourceChain := nf.Chain{Name: b.toSNAT[v.Mark], Rules: sourceRules(cfg, plan, v, reserveRules)}
		vipChains = append(append(vipChains, poolChains...), b.checkSender(v), b.admit(v, poolRules), sourceChain)
		sockets = append(sockets, reserveSets...)
	}
	// The next four calls return the rules and sets for:
	//   - pods' connections to an address of the holder itself
	//   - a load balancer's health checks
	//   - the check that a node tunnels only the packets of its own pods
	//   - the pods and namespaces whose new connections are rejected (cfg.Restrictions)
	ownAddressOutput, ownAddressChains := ownAddressRules(cfg, plan, vips)
	healthIn, healthOut := healthRulesOf(cfg)
	senderSets, senderPairs := sendersOf(cfg, plan)
	restrictions, restrictionSets := restrictionChains(cfg, plan, b.marks, b.noMark, b.replyMark)

	t := nf.Table{
		Name: TableName, Family: family, VIPs: b.tunnelAddrs,
		Sets: append([]nf.Set{
			{Name: peers, Addrs: plan.Peers}, {Name: vipSet, Addrs: cluster.SortedAddrs(b.addrs)}, {
				Name: tunnelAddrSet, Addrs: cluster.SortedAddrs(b.tunnelAddrs),
			},
		}, slices.Concat(senderSets, b.callbackRules.sets, b.blocks.sets, restrictionSets)...),
		SenderSets:    []nf.SenderSet{senderPairs},
		Counters:      b.counters(),
		LoadBalancers: b.callbackRules.balancers,
		SocketSets:    sockets,
		AddrMaps:      b.blocks.maps,
		// The first classifier maps a pod and a destination to a route. It leaves out the addresses that two pods claim.
		Classifiers: append([]nf.Classifier{cluster.LayeredClassifier(classifier, plan.WithoutDisputed(), b.connMarkOf)}, b.callbackRules.classifiers...),
		// The kernel gets the chains in this order. outwardChains is for the VIPs that have their own routing table for packets
		// to partners.
		Chains: slices.Concat(
			[]nf.Chain{b.outerPacket(), b.innerPacket(), b.input(healthIn), b.output(healthOut, ownAddressOutput), b.forward(), b.chooseSource()},
			[]nf.Chain{{
				Name:  countRoute.Chain,
				Rules: []nf.Rule{{Action: b.countByRoute}, {Match: nf.Match{Protocol: b.tcp}, Action: nf.ReportEnd{}}},
			}},
			b.replies(),
			b.callbackRules.chains, b.agentPortRules.chains, b.blocks.chains, vipChains, ownAddressChains, b.closedPorts.chains,
			outwardChains(cfg, family, vips), restrictions, bandwidthChains(cfg, plan, b.marks),
		),
	}
	rootonly.Config{
		TunnelPort: b.port, HolderAPIPort: cfg.NamesPort, NodeSet: peers, Except: dhcpClientRules(vips),
		EgressIPs: append(rootonly.FromBlocks(plan.Blocks, family), nf.Match{SrcSet: vipSet}),
	}.AddTo(&t)
	return t
}

// countRoute counts an admitted packet for its route, and ends the base chain.
var countRoute = nf.Goto{Chain: "count-route"}

// builder has the values that the chains of one table share. Its methods in paths.go build the main chains.
type builder struct {
	cfg    Config
	family inet.Family
	plan   cluster.Plan
	vips   []tunnel.PolicyRoute

	device             string    // the tunnel's
	port               uint16    // the tunnel's UDP port
	noMark, replyMark  nf.Masked // noMark matches if Sallyport's bits are zero; replyMark is on replies to pods
	tcp, udp           nf.Protocols
	marks              map[netip.Addr]uint32 // each VIP's mark, by the VIP and by its anchor (PolicyRoute.Source)
	addrs, tunnelAddrs []netip.Addr          // the VIPs with their anchors, and the addresses that nodes tunnel to
	countByRoute       nf.CountConnMark      // counts a packet for the route in its ct mark

	// Each VIP has three chains: one checks a tunnel packet's sender, one admits the pod's connection, and one SNATs it. These
	// maps lead to them: the first by the tunnel packet's outer destination, and the others by the VIP's mark.
	toCheckSender   nf.GotoByDestination
	toAdmit, toSNAT map[uint32]string

	// These features have rules in several chains.
	callbackRules  callbacks      // inbound connections to a VIP
	agentPortRules nameRules      // the holder's TCP port for agents
	blocks         blockRules     // the CIDRs of further egress IPs that move with a VIP
	closedPorts    unmatchedRules // keep a VIP's other ports from the host's DNAT rules
}

func newBuilder(cfg Config, family inet.Family, plan cluster.Plan, vips []tunnel.PolicyRoute) *builder {
	b := &builder{
		cfg: cfg, family: family, plan: plan, vips: vips, device: cfg.Tunnel.Device, port: cfg.Tunnel.Port,
		noMark: nf.Masked{Mask: cfg.Tunnel.Marks.Mask}, replyMark: cfg.ReplyMark(), tcp: nf.Protocols{"tcp"}, udp: nf.Protocols{"udp"},
		marks: map[netip.Addr]uint32{}, countByRoute: nf.CountConnMark{Mask: RouteMask, Names: map[uint32]string{}},
		toCheckSender: nf.GotoByDestination{}, toAdmit: map[uint32]string{}, toSNAT: map[uint32]string{},
	}
	for _, r := range plan.Routes {
		b.countByRoute.Names[uint32(r.ID)<<16] = RouteCounter(r.ID)
	}
	for _, v := range vips {
		vip := v.VIP.String()
		b.marks[v.VIP], b.marks[v.Source()] = v.Mark, v.Mark
		b.addrs, b.tunnelAddrs = append(b.addrs, v.VIP, v.Source()), append(b.tunnelAddrs, v.Inside)
		b.toCheckSender[v.Inside], b.toAdmit[v.Mark], b.toSNAT[v.Mark] = outerOf+vip, "from-"+vip, "as-"+vip
	}
	b.callbackRules, b.agentPortRules = callbacksOf(cfg, family, plan, b.marks, b.countByRoute), nameRulesOf(cfg, plan)
	b.blocks, b.closedPorts = blockRulesOf(cfg, family, plan, vips, b.replyMark), unmatchedRulesOf(cfg, family, plan.Blocks, vips)
	return b
}

func (b *builder) mark(value uint32) nf.Masked { return nf.Masked{Value: value, Mask: b.noMark.Mask} }

// connMarkOf returns the ct mark that the classifier gives to a route's new connections: the route's ID in the upper 16 bits
// (RouteMask), and the VIP's mark in the lower. A route with several VIPs (a pool) gets a placeholder for the VIP's mark.
// The rules of admitPools replace it with the mark of the VIP to which the node has tunnelled the packet.
func (b *builder) connMarkOf(r cluster.PlannedRoute) uint32 {
	if len(r.VIPs) > 1 {
		return poolMark(r, b.replyMark)
	}
	return uint32(r.ID)<<16 | b.marks[r.VIP()]
}

func (b *builder) counters() []string {
	counters := append(slices.Clone(refusals), Abandoned, Arrived)
	for _, r := range b.plan.Routes {
		counters = append(counters, RouteCounter(r.ID))
	}
	if b.cfg.EverRestricted {
		counters = append(counters, RefusedShare, LimitConnections)
	}
	return append(counters, b.callbackRules.counters...)
}
