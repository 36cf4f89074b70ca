package snat

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// A callback is an inbound connection from a partner (the caller) to a port of a VIP. The rules in this file check the caller's
// address, DNAT the connection to an endpoint pod of a Service, and send it through the tunnel to that pod's node.

// RefusedCaller counts packets to a callback's port from a client (caller) that the route does not list.
const RefusedCaller = "refused_caller"

const (
	callersClassifier = "callers" // classifier (an nftables lookup): which callers may connect to which port
	portsClassifier   = "ports"   // classifier: the callbacks' ports, for any caller
	endpointPods      = "called"  // set of the endpoint pods, and the DNAT map to them
	callChain         = "call"    // chain for new connections to one of those ports

	localPods = "local-pods" // set of this node's pods
)

// callbacks holds the parts of the table that let partners connect to VIPs. It is empty if the plan has no callbacks.
type callbacks struct {
	sets        []nf.Set
	classifiers []nf.Classifier
	balancers   []nf.LoadBalancer // the DNAT maps to the endpoint pods
	counters    []string
	chains      []nf.Chain

	toPod      []nf.Rule // exempt the tunnel's packets for an endpoint pod from the rules for egress traffic
	atVIP      []nf.Rule // for packets that arrive at a VIP
	intoTunnel []nf.Rule // for packets that leave into the tunnel
	hairpin    []nf.Rule // keep this node's pods' packets to a VIP out of the gateway's conntrack zone
	keepSource []nf.Rule // preserve the caller's source address
}

// callbacksOf returns the rules for the plan's callbacks. marks has each VIP's mark. countByRoute is the action that counts
// packets by their ct mark.
//
// A connection's packets to the pod have one of two fwmarks:
//
//   - Until the pod has answered, they have the VIP's mark. That makes the VIP the tunnel's outer source, from which the pod's
//     node learns which VIP the connection belongs to.
//   - After that they have the "reply mark", like the partners' replies in outbound connections, and are routed to the pod as
//     those are. So a connection survives when its pod is not ready for a moment.
func callbacksOf(cfg Config, family inet.Family, plan cluster.Plan, marks map[netip.Addr]uint32, countByRoute nf.Action) (c callbacks) {
	mask, device := cfg.Tunnel.Marks.Mask, cfg.Tunnel.Device
	// The variable toPod (not the rules c.toPod) matches the reply mark. The chain "reply" in paths.go gives that fwmark to the
	// packets that arrive at a VIP from outside. noMark matches a mark in which Sallyport's bits are zero.
	noMark, toPod := nf.Masked{Mask: mask}, nf.Masked{Value: cfg.Tunnel.Marks.Value(cfg.Tunnel.Marks.ReplySlot()), Mask: mask}
	planned := slices.DeleteFunc(slices.Clone(plan.Callbacks), func(b cluster.PlannedCallback) bool { return marks[b.VIP] == 0 })
	if len(planned) == 0 {
		return c
	}
	// This classifier gives an allowed caller's connection its ct mark: the route's ID in the upper 16 bits, plus the VIP's mark.
	callers := cluster.CallerClassifier(callersClassifier, planned, func(b cluster.PlannedCallback, from netip.Prefix) uint32 {
		return uint32(b.RouteAllowing(from))<<16 | marks[b.VIP]
	})
	// This classifier yields 1 for a packet from any address to a callback's port.
	anyone := nf.Target{CIDR: netip.PrefixFrom(planned[0].VIP, 0).Masked(), Value: 1}
	ports := nf.Classifier{Name: portsClassifier, Inbound: true, Classes: [][]nf.Target{{anyone}}}
	var pods []netip.Addr
	chainOfMark := map[uint32]string{} // by a VIP's mark, the chain for the allowed connections to that VIP
	for _, b := range planned {
		if mark := marks[b.VIP]; chainOfMark[mark] == "" {
			m := nf.Masked{Value: mark, Mask: mask}
			chainOfMark[mark] = "call-" + b.VIP.String()
			c.chains = append(c.chains, nf.Chain{
				Name: chainOfMark[mark], Rules: []nf.Rule{{Action: nf.SetMark(m)}, {Action: countByRoute}},
			})
		}
		ports.Sources = append(ports.Sources, nf.Source{Addr: b.VIP, Protocol: uint8(b.Protocol), Port: b.Port})
		for _, p := range b.Pods {
			pods = append(pods, p.Addr())
		}
	}
	c.sets = []nf.Set{{Name: endpointPods, Addrs: cluster.SortedAddrs(pods)}}
	c.classifiers = []nf.Classifier{callers, ports}
	c.balancers = []nf.LoadBalancer{cluster.CallbackDNAT(endpointPods, planned)}
	c.counters = []string{RefusedCaller}
	// A hairpin is a connection from one of this node's pods to a VIP. The node's agent DNATs it.
	if h := cfg.Hairpin; len(h.Callbacks) > 0 {
		c.sets = append(c.sets, nf.Set{Name: localPods, Addrs: h.Pods})
		c.hairpin = []nf.Rule{{
			Match: nf.Match{SrcSet: localPods}, Action: nf.Return{}, Why: "the agent DNATs callbacks from this node's pods",
		}}
		for _, r := range h.Ranges {
			c.hairpin = append(c.hairpin, nf.Rule{Match: nf.Match{SrcNet: r}, Action: nf.Return{}})
		}
	}
	c.toPod = []nf.Rule{
		{
			Match:  nf.Match{In: device, NotMark: &noMark, DstSet: endpointPods},
			Action: nf.Return{}, Why: "a callback on its way to a pod, not egress traffic",
		},
		{
			Match:  nf.Match{In: device, NotMark: &noMark, Protocol: nf.ICMP(family), DstLocal: true},
			Action: nf.Return{}, Why: "the holder's probe for callback support on this node",
		},
	}
	c.atVIP = []nf.Rule{
		// A new connection to a callback's port goes to callChain, which checks the caller.
		{Match: nf.Match{Mark: &toPod, State: nf.New}, Action: nf.Classify{By: portsClassifier, To: map[uint32]string{1: callChain}}},
		// Any other packet that would create a conntrack entry (Unconfirmed) belongs to no connection. The chain unmatched
		// handles it.
		{
			Match:  nf.Match{Mark: &toPod, Unconfirmed: true, DstSet: vipSet},
			Action: nf.Goto{Chain: unmatched}, Why: "any ct mark is that of other software",
		},
		// Count and pass the packets of known connections.
		{Match: nf.Match{Mark: &toPod, NotConnMark: &noMark}, Action: countByRoute},
		{Match: nf.Match{Mark: &toPod, NotConnMark: &noMark}, Action: nf.Return{}},
	}
	// Packets for an endpoint pod leave by the same chain as the partners' replies.
	c.intoTunnel = []nf.Rule{{Match: nf.Match{NotMark: &noMark, DstSet: endpointPods}, Action: nf.Goto{Chain: "reply-out"}}}
	// The first rule matches a callback that enters the tunnel. The second matches one that comes out of it, for a pod on this node.
	c.keepSource = []nf.Rule{
		{
			Match:  nf.Match{Out: device, NotConnMark: &noMark, DstSet: endpointPods},
			Action: nf.KeepSource{}, Why: "keep the caller's address: runs before any masquerade",
		},
		{Match: nf.Match{In: device, NotConnMark: &noMark, DstSet: endpointPods}, Action: nf.KeepSource{}},
	}
	// A NAT chain sees only the first packet of a connection.
	firstPacket := nf.Match{NotIn: device, NotMark: &noMark, DstSet: vipSet}
	c.chains = append(c.chains,
		nf.Chain{Name: "answer", Hook: nf.PreroutingNAT, Rules: []nf.Rule{
			// If the DNAT map has no pod for the port, the packet goes on to the next rule.
			{Match: firstPacket, Action: nf.DNAT{By: endpointPods}},
			{Match: firstPacket, Action: nf.Drop{}, Why: "no pod is ready: drop, so that the caller retries"},
		}},
		nf.Chain{Name: callChain, Rules: []nf.Rule{
			{
				Match: nf.Match{State: nf.MidStream}, Count: RefusedUnmatched, Action: nf.Drop{},
				Why: "unknown TCP connection: a pod would answer with a reset",
			},
			// An allowed caller gets its ct mark, and goes to the chain of its VIP. Any other caller reaches the last rule.
			{Action: nf.Classify{By: callersClassifier}},
			{Action: nf.GotoByConnMark{Mask: mask, To: chainOfMark}},
			{Count: RefusedCaller, Action: nf.Drop{}},
		}},
	)
	return c
}
