package snat

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// A callback is an inbound connection from a partner (the caller) to a port of a VIP. The rules in this file check the caller's
// address, DNAT the connection to an endpoint pod of a Service, and send it through the tunnel to that pod's node.

// RefusedCaller counts packets to a callback's port from a client (caller) that the route does not list.
const RefusedCaller = "refused_caller"

const (
	callers = "callers" // classifier: which callers may connect to which port
	ports   = "ports"   // classifier: the callbacks' ports, for any caller
	called  = "called"  // set of the endpoint pods, and the DNAT map to them
	call    = "call"    // chain for new connections to one of those ports

	localPods = "local-pods" // set of this node's pods
)

// callbacks holds the parts of the table that let partners connect to VIPs. It is empty if the plan has no callbacks.
type callbacks struct {
	sets        []nf.Set
	classifiers []nf.Classifier
	spreads     []nf.Spread
	counters    []string
	chains      []nf.Chain

	down    []nf.Rule // exempt packets that the tunnel brings to an endpoint pod from the rules for egress traffic
	arrives []nf.Rule // for packets that arrive at a VIP
	out     []nf.Rule // for packets that leave into the tunnel
	hairpin []nf.Rule // leave the packets of this node's pods in the host's conntrack zone
	keep    []nf.Rule // preserve the caller's source address
}

// callbacksOf returns the rules for the plan's callbacks. marks has each VIP's mark; routes is the action that counts
// packets by their connection's mark.
//
// Until the pod has answered, packets carry the VIP's mark. That gives them the VIP as the tunnel's outer source, which
// tells the pod's node which VIP the connection belongs to. Later packets carry the replies' fwmark (down), as those
// of outbound connections do, so that a connection survives when its pod is not ready for a moment.
func callbacksOf(cfg Config, v6 bool, plan cluster.Plan, marks map[netip.Addr]uint32, routes nf.Action) (c callbacks) {
	mask, device := cfg.Tunnel.Marks.Mask, cfg.Tunnel.Device
	none, down := nf.Masked{Mask: mask}, nf.Masked{Value: cfg.Tunnel.Marks.Value(cfg.Tunnel.Marks.Down()), Mask: mask}
	planned := slices.DeleteFunc(slices.Clone(plan.Callbacks), func(b cluster.PlannedCallback) bool { return marks[b.VIP] == 0 })
	if len(planned) == 0 {
		return c
	}
	in := cluster.Callers(callers, planned, func(b cluster.PlannedCallback, from netip.Prefix) uint32 {
		return uint32(b.By(from))<<16 | marks[b.VIP]
	})
	anyone := nf.Target{CIDR: netip.PrefixFrom(planned[0].VIP, 0).Masked(), Value: 1}
	at := nf.Classifier{Name: ports, Inbound: true, Classes: [][]nf.Target{{anyone}}}
	var pods []netip.Addr
	admitted := map[uint32]string{}
	for _, b := range planned {
		if mark := marks[b.VIP]; admitted[mark] == "" {
			m := nf.Masked{Value: mark, Mask: mask}
			admitted[mark] = "call-" + b.VIP.String()
			c.chains = append(c.chains, nf.Chain{Name: admitted[mark], Rules: []nf.Rule{{Action: nf.SetMark(m)}, {Action: routes}}})
		}
		at.Sources = append(at.Sources, nf.Source{Addr: b.VIP, Protocol: uint8(b.Protocol), Port: b.Port})
		for _, p := range b.Pods {
			pods = append(pods, p.Addr())
		}
	}
	c.sets = []nf.Set{{Name: called, Addrs: cluster.SortedAddrs(pods)}}
	c.classifiers, c.spreads, c.counters = []nf.Classifier{in, at}, []nf.Spread{cluster.Spread(called, planned)}, []string{RefusedCaller}
	if h := cfg.Hairpin; len(h.Callbacks) > 0 {
		c.sets = append(c.sets, nf.Set{Name: localPods, Addrs: h.Pods})
		c.hairpin = []nf.Rule{{Match: nf.Match{SrcSet: localPods}, Action: nf.Return{}, Why: "the agent DNATs callbacks from this node's pods"}}
		for _, r := range h.Ranges {
			c.hairpin = append(c.hairpin, nf.Rule{Match: nf.Match{SrcNet: r}, Action: nf.Return{}})
		}
	}
	c.down = []nf.Rule{
		{Match: nf.Match{In: device, NotMark: &none, DstSet: called}, Action: nf.Return{}, Why: "a callback on its way to a pod, not egress traffic"},
		{Match: nf.Match{In: device, NotMark: &none, Protocol: nf.ICMP(v6), DstLocal: true}, Action: nf.Return{}, Why: "the holder's probe for callback support on this node"},
	}
	c.arrives = []nf.Rule{
		{Match: nf.Match{Mark: &down, State: nf.New}, Action: nf.Classify{By: ports, To: map[uint32]string{1: call}}},
		{Match: nf.Match{Mark: &down, Unconfirmed: true, DstSet: vipSet}, Action: nf.Goto{Chain: unmatched}, Why: "any ct mark is that of other software"},
		{Match: nf.Match{Mark: &down, NotConnMark: &none}, Action: routes},
		{Match: nf.Match{Mark: &down, NotConnMark: &none}, Action: nf.Return{}},
	}
	c.out = []nf.Rule{{Match: nf.Match{NotMark: &none, DstSet: called}, Action: nf.Goto{Chain: "reply-out"}}}
	c.keep = []nf.Rule{
		{Match: nf.Match{Out: device, NotConnMark: &none, DstSet: called}, Action: nf.KeepSource{}, Why: "keep the caller's address: runs before any masquerade"},
		{Match: nf.Match{In: device, NotConnMark: &none, DstSet: called}, Action: nf.KeepSource{}},
	}
	first := nf.Match{NotIn: device, NotMark: &none, DstSet: vipSet}
	c.chains = append(c.chains,
		nf.Chain{Name: "answer", Hook: nf.PreroutingNAT, Rules: []nf.Rule{
			{Match: first, Action: nf.DNAT{By: called}},
			{Match: first, Action: nf.Drop{}, Why: "no pod is ready: drop, so that the caller retries"},
		}},
		nf.Chain{Name: call, Rules: []nf.Rule{
			{Match: nf.Match{State: nf.Midway}, Count: RefusedUnmatched, Action: nf.Drop{}, Why: "unknown TCP connection: a pod would answer with a reset"},
			{Action: nf.Classify{By: callers}},
			{Action: nf.GotoByConnMark{Mask: mask, To: admitted}},
			{Count: RefusedCaller, Action: nf.Drop{}},
		}},
	)
	return c
}
