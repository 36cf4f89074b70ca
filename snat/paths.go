package snat

import (
	"slices"

	"github.com/sallyport/sallyport/datapath/tunnel"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// This file builds the main chains of the gateway's nftables table. A pod's packet arrives in a tunnel packet (outerPacket,
// checkSender), is decapsulated (innerPacket), must match an EgressRoute (admit), and is SNATed to the VIP (chooseSource). A
// partner's reply gets the replies' fwmark (replies), which routes it back into the tunnel (forward).
//
// The gateway's connections are in their own conntrack zone, b.cfg.Zone. b.device and b.port are the tunnel's device and UDP
// port. Each VIP has its own mark value, for both the fwmark and the ct mark. b.noMark matches a mark in which Sallyport's bits
// are zero. So NotMark: &b.noMark matches a packet that has a fwmark, and NotConnMark: &b.noMark one that has a ct mark.
//
// Other files add the rules of four features to these chains:
//
//   - b.callbackRules: inbound connections to a VIP ("callbacks"). If a callback's pod is on this node, its packets come out of
//     the tunnel as egress traffic does. The rules in toPod exempt them from the checks for egress traffic.
//   - b.agentPortRules: the holder's TCP port, at which agents fetch the addresses of FQDN destinations.
//   - b.blocks: CIDRs of further egress IPs that move with a VIP.
//   - b.closedPorts: keeps the host's own DNAT rules, such as those of NodePorts, from taking packets for a VIP.

// withVIPs returns the rules, or none if the gateway has no VIP of this address family.
func (b *builder) withVIPs(rules ...nf.Rule) []nf.Rule {
	if len(b.vips) == 0 {
		return nil
	}
	return rules
}

// outerPacket sorts arriving packets before conntrack: tunnel packets, packets for a VIP, and decapsulated packets.
func (b *builder) outerPacket() nf.Chain {
	return nf.Chain{Name: "outer", Hook: nf.PreroutingRaw, Early: true, Rules: slices.Concat(
		// On a cloud, DHCP replies may go to the private address that stands for the VIP. dhcpRules lets those reach the host.
		dhcpRules(b.vips), b.agentPortRules.outer,
		b.withVIPs(
			nf.Rule{Match: nf.Match{Protocol: b.udp, DstPort: b.port}, Action: b.toCheckSender},
			nf.Rule{Match: nf.Match{DstSet: vipSet, NotIn: b.device}, Action: nf.Goto{Chain: "to-vip"}},
		),
		b.blocks.beforeConntrack, b.callbackRules.toPod,
		[]nf.Rule{{Match: nf.Match{In: b.device, NotMark: &b.noMark}, Action: nf.Goto{Chain: intoZone}}}, // marked by checkSender
	)}
}

// checkSender accepts a tunnel packet for a VIP only from the node of its pod, and gives it the VIP's fwmark. The set peers has
// the nodes' addresses.
func (b *builder) checkSender(v tunnel.PolicyRoute) nf.Chain {
	return nf.Chain{Name: outerOf + v.VIP.String(), Rules: []nf.Rule{
		{Match: nf.Match{NotSrcSet: peers}, Count: RefusedPeer, Action: nf.Drop{}},
		refuseOtherNodes,
		{Action: nf.SetMark(b.mark(v.Mark)), Why: "record the VIP that the tunnel packet was sent to"},
		{Action: nf.NoTrack{}},
	}}
}

// innerPacket sorts marked packets after conntrack. A pod's packet goes to the admit chain of its VIP. A reply is counted for its
// route and accepted, by the action countRoute.
func (b *builder) innerPacket() nf.Chain {
	return nf.Chain{Name: "inner", Hook: nf.PreroutingMangle, Early: true, Rules: slices.Concat(
		b.closedPorts.restoreMark, // sets the replies' fwmark again if the host has overwritten it
		[]nf.Rule{{Match: nf.Match{Mark: &b.noMark}, Action: nf.Return{}}},
		b.callbackRules.toPod,
		b.withVIPs(nf.Rule{Match: nf.Match{In: b.device}, Action: nf.GotoByMark{Mask: b.noMark.Mask, To: b.toAdmit}}),
		[]nf.Rule{{Match: nf.Match{Mark: &b.replyMark, Direction: nf.Reply, NotConnMark: &b.noMark}, Action: countRoute}},
		b.blocks.afterConntrack, b.callbackRules.atVIP, b.closedPorts.toUnmatched,
		[]nf.Rule{
			// What remains is neither a pod's packet to admit nor a reply on a known connection, so clear its fwmark.
			{Match: nf.Match{Mark: &b.replyMark}, Action: nf.SetMark(b.noMark)},
			{Match: nf.Match{In: b.device}, Action: nf.SetMark(b.noMark)},
		},
	)}
}

// admit accepts a pod's packet only if its connection belongs to this VIP, or if a route allows a new connection. multiVIPRules
// handle the routes that have several VIPs: if this VIP is one of them, they give the new connection its ct mark.
func (b *builder) admit(v tunnel.PolicyRoute, multiVIPRules []nf.Rule) nf.Chain {
	m, abandoned := b.mark(v.Mark), b.cfg.AbandonedMark()
	return nf.Chain{Name: b.toAdmit[v.Mark], Rules: slices.Concat([]nf.Rule{
		{Action: nf.SetMark(b.noMark), Why: "clear the fwmark, which survives decapsulation on the same host"},
		{Match: nf.Match{State: nf.Invalid}, Count: RefusedInvalid, Action: nf.Drop{}},
		{Match: nf.Match{ConnMark: &m}, Action: countRoute},
		// If the connection has any other ct mark, it belongs to another VIP, and the packet is dropped. A UDP entry first gets
		// the ct mark abandoned, which has it deleted. Otherwise a sender with a fixed source port would never recover.
		{
			Match: nf.Match{NotConnMark: &b.noMark, Protocol: b.udp}, Count: Abandoned,
			Action: nf.SetConnMark(abandoned), Why: "the node has chosen another VIP for the flow",
		},
		{Match: nf.Match{NotConnMark: &b.noMark}, Count: RefusedVIP, Action: nf.Drop{}},
		// From here on the connection has no ct mark. Only a new one may get one, from the route that the classifier finds.
		{Match: nf.Match{State: nf.Established}, Count: RefusedInvalid, Action: nf.Drop{}},
		{Action: nf.Classify{By: classifier}},
	}, multiVIPRules, []nf.Rule{
		// Accept the connection if it now has this VIP's ct mark. The other rules drop it, and differ only in their counters.
		{Match: nf.Match{ConnMark: &m}, Action: countRoute},
		{Match: nf.Match{NotConnMark: &b.noMark}, Count: RefusedVIP, Action: nf.Drop{}},
		{Match: nf.Match{Unselected: classifier}, Count: RefusedSource, Action: nf.Drop{}},
		{Count: RefusedDestination, Action: nf.Drop{}},
	})}
}

// chooseSource leads a new connection to the SNAT rules of its VIP, and drops it if it has lost its ct mark.
func (b *builder) chooseSource() nf.Chain {
	unmarkedCounter := RefusedUnmarked
	// A packet without a mark normally counts as RefusedUnmarked, which blames other software. But there is another cause if a
	// VIP is by mistake a machine's own address (HasOccupiedVIP): the table has no rules for that VIP, so its packets get no
	// mark.
	if b.cfg.HasOccupiedVIP {
		unmarkedCounter = RefusedVIP
	}
	byConnMark := nf.GotoByConnMark{Mask: b.noMark.Mask, To: b.toSNAT}
	return nf.Chain{Name: "source", Hook: nf.PostroutingNAT, Early: true, Rules: slices.Concat(
		b.demandProofOfLife(), b.callbackRules.keepSource,
		b.withVIPs(
			nf.Rule{
				Match: nf.Match{Zone: b.cfg.Zone, NotOut: b.device, Protocol: b.tcp, SYN: true}, Action: nf.MuteStates{},
				Why: "the SYN-ACK needs no event",
			},
			nf.Rule{Match: nf.Match{Zone: b.cfg.Zone, NotOut: b.device}, Action: byConnMark},
			nf.Rule{Match: nf.Match{In: b.device, NotOut: b.device}, Action: byConnMark, Why: "the host has chosen another zone"},
		),
		[]nf.Rule{
			// While the node's agent has no rules, as after a boot, partners' packets for its pods get here. They never had a mark.
			{
				Match: nf.Match{In: b.device, NotOut: b.device, ConnMark: &b.noMark, NotSrcSet: podSet}, Count: RefusedUnmatched,
				Action: nf.Drop{}, Why: "fail closed: no agent has admitted the packet",
			},
			{
				Match: nf.Match{In: b.device, NotOut: b.device, ConnMark: &b.noMark}, Count: unmarkedCounter,
				Action: nf.Drop{}, Why: "fail closed: the host has erased the fwmark or the ct mark",
			},
			{
				Match: nf.Match{Zone: b.cfg.Zone, In: b.device, NotOut: b.device}, Count: RefusedUnmarked,
				Action: nf.Drop{}, Why: "fail closed: the host has overwritten the ct mark",
			},
		},
	)}
}

// replies puts the packets that partners send to a VIP into the gateway's zone, and lets them leave only through the tunnel.
func (b *builder) replies() []nf.Chain {
	return []nf.Chain{
		{Name: "to-vip", Rules: slices.Concat(
			[]nf.Rule{{Match: nf.Match{DstLocal: true, Ping: nf.Original}, Action: nf.Goto{Chain: "ping"}}},
			b.callbackRules.hairpin,
			[]nf.Rule{{Match: nf.Match{DstLocal: true}, Action: nf.Goto{Chain: "reply"}}},
		)},
		// The rules that set the zone are in chains whose content never changes, so that no update replaces them. When such a
		// rule is replaced, recent kernels empty all NFQUEUEs. That drops the DNS responses that an agent on this host has queued.
		{Name: intoZone, Rules: []nf.Rule{{Action: nf.Zone{ID: b.cfg.Zone}}}},
		{Name: "ping", Rules: []nf.Rule{
			{Action: nf.NoTrack{}, Why: "untracked, or a firewall would see the reply as invalid"},
		}},
		{Name: "reply", Rules: []nf.Rule{
			{Action: nf.Zone{ID: b.cfg.Zone}},
			{Action: nf.SetMark(b.replyMark), Why: "tentative: depends on the connection's ct mark"},
		}},
		{Name: "reply-out", Rules: []nf.Rule{
			{Match: nf.Match{NotOut: b.device}, Count: Strayed, Action: nf.Drop{}},
			{Match: nf.Match{Protocol: b.tcp}, Action: nf.ClampMSS{}},
			{Action: nf.SetMark(b.noMark), Why: "clear the fwmark, which would cost a route lookup per packet"},
		}},
	}
}

// forward sends replies, and packets for a callback's pod, to the chain "reply-out", which lets them leave only through the
// tunnel. It also drops a load balancer's health checks that the host has DNATed to a container.
func (b *builder) forward() nf.Chain {
	return nf.Chain{Name: "forward", Hook: nf.ForwardMangle, Rules: slices.Concat(
		[]nf.Rule{{Match: nf.Match{Mark: &b.replyMark}, Action: nf.Goto{Chain: "reply-out"}}},
		// An agent drops such a packet earlier. After a boot, the gateway may create the tunnel before the agent runs.
		[]nf.Rule{{
			Match: nf.Match{In: b.device, State: nf.Invalid}, Count: RefusedInvalid, Action: nf.Drop{},
			Why: "fail closed: a pod would answer it with a reset from its own address",
		}},
		b.callbackRules.intoTunnel, b.closedPorts.forward,
	)}
}

// input keeps packets for a VIP from the host's sockets, except tunnel packets, ICMP and those for the gateway's own ports.
// health has the rules that accept a load balancer's health checks. The chain runs before the counters of package hostfirewall,
// which would otherwise blame its drops on the host's firewall.
func (b *builder) input(health []nf.Rule) nf.Chain {
	return nf.Chain{Name: "input", Hook: nf.InputBefore, Early: true, Rules: slices.Concat(
		dhcpRules(b.vips), health, b.agentPortRules.input,
		b.withVIPs(
			nf.Rule{Match: nf.Match{DstSet: tunnelAddrSet, Protocol: b.udp, DstPort: b.port}, Count: Arrived, Action: nf.Return{}},
			nf.Rule{Match: nf.Match{DstSet: vipSet, Protocol: nf.ICMP(b.family)}, Action: nf.Return{}},
			nf.Rule{Match: nf.Match{DstSet: vipSet}, Count: RefusedUnmatched, Action: nf.Drop{}},
		),
	)}
}

// output keeps the host's tunnel packets, and its answers to pings of a VIP, out of conntrack. health has the rules for the
// answers to a load balancer's health checks. ownAddress has those for the replies to pods that connect to an address of this
// host.
func (b *builder) output(health, ownAddress []nf.Rule) nf.Chain {
	return nf.Chain{Name: "outer-out", Hook: nf.OutputRaw, Rules: slices.Concat(
		[]nf.Rule{{Match: nf.Match{Protocol: b.udp, DstPort: b.port, DstSet: peers}, Action: nf.NoTrack{}}},
		b.withVIPs(nf.Rule{Match: nf.Match{SrcSet: vipSet, NotOut: "lo", Ping: nf.Reply}, Action: nf.NoTrack{}}),
		b.agentPortRules.out, health, ownAddress,
	)}
}
