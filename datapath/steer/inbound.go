package steer

import (
	"slices"

	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// This file builds the agent's nftables chains for packets that arrive through the tunnel: replies to the pods' connections,
// gateways' probes, and callbacks, which are partners' inbound connections through a VIP. The rules use these names:
//
//   - b.noMark matches a fwmark or ct mark in which Sallyport's bits are zero.
//   - HostZone matches conntrack zone 0, which the agent's connections use. A gateway on the same host has a zone of its own.
//   - nodeSet has the nodes' addresses. tunnelEndSet has those, and the addresses from which the VIPs' holders send tunnel
//     packets.
//   - senderSet has the addresses of the pods that a route selects, or has selected.
//   - innerDstSet has the addresses of this node's pods, and of the nodes.
//
// A rule's Count names the counter that it increments, and Why is its comment in nftables.

type receiveChains struct {
	prerouting, atPort, input, unknownSender nf.Chain // for the outer packet
	inner, poolProbe                         nf.Chain // for the inner packet
}

// receiveFromTunnel accepts tunnel packets only from nodes and VIPs, and inner packets only for known connections.
func (b *builder) receiveFromTunnel() (c receiveChains) {
	// Only packets without a fwmark are checked. One that has a fwmark was already checked by a gateway on this host.
	c.prerouting = nf.Chain{Name: tunnelInChain, Hook: nf.PreroutingRaw, Rules: []nf.Rule{
		{Match: nf.Match{Mark: &b.noMark, Protocol: b.udp, DstPort: b.Tunnel.Port, DstLocal: true}, Action: nf.Goto{Chain: "at-port"}},
	}}
	c.atPort = nf.Chain{Name: "at-port", Rules: []nf.Rule{
		{Match: nf.Match{SrcSet: nodeSet}, Action: nf.NoTrack{}, Why: "avoid a second conntrack entry for each tunnelled flow"},
	}}
	// If a tunnel packet comes from a VIP, it goes to that VIP's chain, which gives it the VIP's fwmark.
	if len(b.chainByOuterSource) > 0 {
		c.atPort.Rules = append(c.atPort.Rules, nf.Rule{Action: b.chainByOuterSource})
	}
	// Unknown senders are dropped at the input hook, and not at prerouting. A pod's source port may have been masqueraded to the
	// tunnel's port, and before conntrack a reply to that pod looks like a tunnel packet.
	c.input = nf.Chain{Name: "tunnel-input", Hook: nf.InputBefore, Early: true, Rules: []nf.Rule{
		{Match: nf.Match{Protocol: b.udp, DstPort: b.Tunnel.Port, NotSrcSet: tunnelEndSet}, Action: nf.Goto{Chain: "stranger"}},
	}}
	c.unknownSender = nf.Chain{Name: "stranger", Rules: []nf.Rule{
		{Match: nf.Match{NotMark: &b.noMark, State: nf.Untracked}, Action: nf.Return{}, Why: "a gateway on this host knows the sender"},
		// If the inner packet is for a pod or a node, the sender is probably a gateway, and not a port scanner. Count that too.
		{Match: nf.Match{InnerDstSet: innerDstSet}, Count: UnknownGateway},
		{Count: UnknownSender, Action: nf.Drop{}},
	}}
	// This chain drops the inner packets of connections that this node does not know. Otherwise conntrack would record such a
	// connection as begun by the partner. The pod's packets would then count as replies, and would miss the tunnel.
	//
	// The replies on the pods' connections do not enter this chain. If this host also has a gateway, that gateway's connections
	// do enter it. They pass, because they have a VIP's ct mark.
	c.inner = nf.Chain{Name: "from-tunnel", Rules: []nf.Rule{
		// If a route's VIP is an address of this host, the tunnel leads back here. No gateway SNATs such a packet.
		{
			Match: nf.Match{HostZone: true, OriginalSrcSet: senderSet}, Count: NoConnection,
			Action: nf.Drop{}, Why: "fail closed: a pod's own packet has come back",
		},
		{
			Match:  nf.Match{State: nf.Established, NotConnMark: &b.noMark},
			Action: nf.Return{}, Why: "a shortcut: no later rule of this chain matches",
		},
		// Without a ct mark, the connection is unknown. A ping to this host may be a gateway's probe. Anything else is dropped.
		{Match: nf.Match{ConnMark: &b.noMark, Protocol: b.icmp, DstLocal: true}, Action: nf.Goto{Chain: PoolProbe}},
		{Match: nf.Match{ConnMark: &b.noMark}, Count: NoConnection, Action: nf.Drop{}},
		// From here on the connection has a ct mark. If it is new (Unconfirmed) and in the host's zone, other software has set
		// that mark, so the two rules above are repeated.
		{Match: nf.Match{HostZone: true, Unconfirmed: true, Protocol: b.icmp, DstLocal: true}, Action: nf.Goto{Chain: PoolProbe}},
		{Match: nf.Match{HostZone: true, Unconfirmed: true}, Count: NoConnection, Action: nf.Drop{}},
		// An invalid packet has no connection, and so no connection mark to match. An example is a pod's RST that
		// was tunnelled here after this host took over the VIP.
		{Match: nf.Match{State: nf.Invalid}, Count: NoConnection, Action: nf.Drop{}},
	}}
	// Gateways ping a node through the tunnel to test its rules. This chain decides which pings get an answer:
	//   - A ping from a VIP is answered. That shows that the agent supports pools, which are routes with several VIPs. Older
	//     agents lack this chain, and drop it.
	//   - Any other ping is dropped. The silence shows that the node has an agent.
	c.poolProbe = nf.Chain{Name: PoolProbe, Rules: []nf.Rule{
		{
			Match: nf.Match{SrcSet: tunnelEndSet, NotSrcSet: nodeSet}, Action: nf.Return{},
			Why: "a ping from a VIP: the holder's probe for pool support on this node",
		},
		{Action: nf.Drop{}, Why: "a gateway's probe for an agent on this node"},
	}}
	return c
}

type callbackChains struct {
	markedIn, newCall, called, keepDestination nf.Chain // from the caller to the pod
	anyReply, markedReply                      nf.Chain // from the pod to the caller
}

// receiveCallbacks returns the chains that send a pod's replies back to the VIP that a callback came through. For that they "pin"
// the connection: they give it the ct mark of that VIP.
func (b *builder) receiveCallbacks() (c callbackChains) {
	// A callee is a pod that can receive callbacks. The rules in toCallee send packets for a callee to the chain "called". Those
	// in fromCallee send a callee's packets to the chain that picks the VIP by the ct mark.
	toCallee, fromCallee := b.Marked.calleeRules(b.Family, "called", byConnVIPChain)
	// This chain gets the packets that have a fwmark, which pods' packets never have. If the packet comes out of the tunnel
	// device, its fwmark identifies the VIP that it came through. Otherwise a gateway on this host has set the fwmark, and the
	// packet is left alone.
	c.markedIn = nf.Chain{Name: "marked-in", Rules: []nf.Rule{
		{Match: nf.Match{NotIn: b.Tunnel.Device}, Action: nf.Return{}},
		{Match: nf.Match{HostZone: true, State: nf.New}, Action: nf.Goto{Chain: "new-call"}},
		{Action: nf.Goto{Chain: "called"}},
	}}
	c.newCall = nf.Chain{Name: "new-call", Rules: slices.Concat(
		[]nf.Rule{{Match: nf.Match{DNATed: true}, Count: NoConnection, Action: nf.Drop{}, Why: "the replies would miss the tunnel"}},
		toCallee,
		[]nf.Rule{{Match: nf.Match{DstLocal: true}, Action: nf.Goto{Chain: "called"}}, {
			Count: NoConnection, Action: nf.Drop{}, Why: "no known pod",
		}},
	)}
	c.called = nf.Chain{Name: "called"}
	if len(b.VIPs) > 0 {
		pin := nf.GotoByMark{Mask: b.noMark.Mask, To: b.chainForCallback}
		c.called.Rules = []nf.Rule{
			{Match: nf.Match{State: nf.New}, Action: pin},
			{Match: nf.Match{Protocol: b.udp}, Action: pin, Why: "a caller with a fixed port may have moved to this VIP"},
		}
	}
	c.called.Rules = append(c.called.Rules, nf.Rule{
		Action: nf.SetMark(b.noMark), Why: "the fwmark has identified the VIP and is no longer needed",
	})
	c.keepDestination = nf.Chain{Name: "keep-called", Hook: nf.PreroutingNAT, Rules: []nf.Rule{
		{
			Match: nf.Match{In: b.Tunnel.Device, NotMark: &b.noMark, HostZone: true}, Action: nf.KeepDestination{},
			Why: "a callback: later NAT chains may erase the fwmark that names its VIP",
		},
	}}
	// The chain "any-reply" gets the replies that have no fwmark. It picks out those that may answer a callback: they have a ct
	// mark, and do not come from the tunnel. It leaves all other replies alone.
	c.anyReply = nf.Chain{Name: "any-reply", Rules: []nf.Rule{
		{
			Match:  nf.Match{NotIn: b.Tunnel.Device, NotConnMark: &b.noMark},
			Action: nf.Goto{Chain: "marked-reply"}, Why: "maybe a pod's reply to a callback",
		},
	}}
	c.markedReply = nf.Chain{Name: "marked-reply", Rules: append([]nf.Rule{
		{Match: nf.Match{DNATed: true}, Action: nf.Return{}, Why: "a port that this host publishes"},
	}, fromCallee...)}
	return c
}
