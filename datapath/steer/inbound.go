package steer

import (
	"slices"

	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// This file builds the agent's nftables chains for packets that arrive through the tunnel: replies to the pods' connections,
// gateways' probes, and callbacks, which are partners' inbound connections through a VIP. b.noMark matches a fwmark or ct mark
// in which Sallyport's bits are zero. HostZone matches conntrack zone 0, which the agent's connections use. A gateway on the
// same host has a zone of its own. nodeSet has the nodes' addresses, and tunnelEndSet has those and the addresses from which the
// VIPs' holders send tunnel packets.

type receiveChains struct {
	prerouting, atPort, input, unknownSender nf.Chain // for the outer packet
	inner, poolProbe                         nf.Chain // for the inner packet
}

// receiveFromTunnel accepts tunnel packets only from nodes and VIPs, and inner packets only for known connections.
func (b *builder) receiveFromTunnel() (c receiveChains) {
	// A packet to this host's tunnel port that has a mark was already checked by a gateway on this host.
	c.prerouting = nf.Chain{Name: "tunnel-in", Hook: nf.PreroutingRaw, Rules: []nf.Rule{
		{Match: nf.Match{Mark: &b.noMark, Protocol: b.udp, DstPort: b.cfg.Port, DstLocal: true}, Action: nf.Goto{Chain: "at-port"}},
	}}
	c.atPort = nf.Chain{Name: "at-port", Rules: []nf.Rule{
		{Match: nf.Match{SrcSet: nodeSet}, Action: nf.NoTrack{}, Why: "avoid a second conntrack entry for each tunnelled flow"},
	}}
	// A tunnel packet from a holder goes to the chain of the VIP that it came from.
	if len(b.chainByOuterSource) > 0 {
		c.atPort.Rules = append(c.atPort.Rules, nf.Rule{Action: b.chainByOuterSource})
	}
	// The drop of unknown senders waits for the input hook. Before conntrack, such a packet may still be a reply to a pod whose
	// source port was masqueraded to the tunnel's port.
	c.input = nf.Chain{Name: "tunnel-input", Hook: nf.InputBefore, Early: true, Rules: []nf.Rule{
		{Match: nf.Match{Protocol: b.udp, DstPort: b.cfg.Port, NotSrcSet: tunnelEndSet}, Action: nf.Goto{Chain: "stranger"}},
	}}
	c.unknownSender = nf.Chain{Name: "stranger", Rules: []nf.Rule{
		{Match: nf.Match{NotMark: &b.noMark, State: nf.Untracked}, Action: nf.Return{}, Why: "a gateway on this host knows the sender"},
		// The inner packet is for a pod or a node, so the sender is probably a gateway and no port scan.
		{Match: nf.Match{InnerDstSet: innerDstSet}, Count: UnknownGateway},
		{Count: UnknownSender, Action: nf.Drop{}},
	}}
	// Replies to the pods do not enter this chain, and the connections of a gateway on this host carry a VIP's ct mark. Any
	// other packet belongs to a connection that this node does not know, and is dropped. Otherwise conntrack would record the
	// connection as begun by the partner. The pod's packets would count as replies, and would miss the tunnel.
	c.inner = nf.Chain{Name: "from-tunnel", Rules: []nf.Rule{
		// If a route's VIP is an address of this host, the tunnel leads back here. No gateway SNATs such a packet.
		{Match: nf.Match{HostZone: true, OriginalSrcSet: senderSet}, Count: NoConnection, Action: nf.Drop{}, Why: "fail closed: a pod's own packet has come back"},
		{Match: nf.Match{State: nf.Established, NotConnMark: &b.noMark}, Action: nf.Return{}, Why: "a shortcut: no later rule of this chain matches"},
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
	// Gateways ping a node through the tunnel. A pool is a route with several VIPs, and only agents that support pools have this
	// chain.
	c.poolProbe = nf.Chain{Name: PoolProbe, Rules: []nf.Rule{
		{Match: nf.Match{SrcSet: tunnelEndSet, NotSrcSet: nodeSet}, Action: nf.Return{}, Why: "a ping from a VIP: the holder's probe for pool support on this node"},
		{Action: nf.Drop{}, Why: "a gateway's probe for an agent on this node"},
	}}
	return c
}

type callbackChains struct {
	markedIn, newCall, called, keepDestination nf.Chain // from the caller to the pod
	anyReply, markedReply                      nf.Chain // from the pod to the caller
}

// receiveCallbacks pins a callback to the VIP that it came through, by giving it that VIP's ct mark, and sends the pod's replies
// back to that VIP.
func (b *builder) receiveCallbacks() (c callbackChains) {
	// A callee is a pod that can receive callbacks. These rules send packets to a callee, and packets from one, to the two
	// chains.
	toCallee, fromCallee := b.marked.calleeRules(b.v6, "called", byConnVIPChain)
	// This chain gets the packets that have a fwmark, which pods' packets never have. On a packet out of the tunnel device, the
	// fwmark identifies the VIP that it came through. Any other has its fwmark from a gateway on this host, which marks the
	// packets that are tunnelled to it, and is left alone.
	c.markedIn = nf.Chain{Name: "marked-in", Rules: []nf.Rule{
		{Match: nf.Match{NotIn: b.cfg.Device}, Action: nf.Return{}},
		{Match: nf.Match{HostZone: true, State: nf.New}, Action: nf.Goto{Chain: "new-call"}},
		{Action: nf.Goto{Chain: "called"}},
	}}
	c.newCall = nf.Chain{Name: "new-call", Rules: slices.Concat(
		[]nf.Rule{{Match: nf.Match{DNATed: true}, Count: NoConnection, Action: nf.Drop{}, Why: "the replies would miss the tunnel"}},
		toCallee,
		[]nf.Rule{{Match: nf.Match{DstLocal: true}, Action: nf.Goto{Chain: "called"}}, {Count: NoConnection, Action: nf.Drop{}, Why: "no known pod"}},
	)}
	c.called = nf.Chain{Name: "called"}
	if len(b.vips) > 0 {
		pin := nf.GotoByMark{Mask: b.noMark.Mask, To: b.chainForCallback}
		c.called.Rules = []nf.Rule{
			{Match: nf.Match{State: nf.New}, Action: pin},
			{Match: nf.Match{Protocol: b.udp}, Action: pin, Why: "a caller with a fixed port may have moved to this VIP"},
		}
	}
	c.called.Rules = append(c.called.Rules, nf.Rule{Action: nf.SetMark(b.noMark), Why: "the fwmark has identified the VIP and is no longer needed"})
	c.keepDestination = nf.Chain{Name: "keep-called", Hook: nf.PreroutingNAT, Rules: []nf.Rule{
		{Match: nf.Match{In: b.cfg.Device, NotMark: &b.noMark, HostZone: true}, Action: nf.KeepDestination{}, Why: "a callback: later NAT chains may erase the fwmark that names its VIP"},
	}}
	// Replies on other inbound connections are not steered.
	c.anyReply = nf.Chain{Name: "any-reply", Rules: []nf.Rule{
		{Match: nf.Match{NotIn: b.cfg.Device, NotConnMark: &b.noMark}, Action: nf.Goto{Chain: "marked-reply"}, Why: "maybe a pod's reply to a callback"},
	}}
	c.markedReply = nf.Chain{Name: "marked-reply", Rules: append([]nf.Rule{
		{Match: nf.Match{DNATed: true}, Action: nf.Return{}, Why: "a port that this host publishes"},
	}, fromCallee...)}
	return c
}
