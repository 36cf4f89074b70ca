package snat

import (
	"net/netip"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/netfilter"
)

// RefusedCaller counts packets from unlisted callers to a VIP's port at which a Service answers.
const RefusedCaller = "refused_caller"

const (
	callers = "callers" // classifier: which callers may connect to which port
	ports   = "ports"   // classifier: the ports at which Services answer, for any caller
	called  = "called"  // set of the pods that answer, and the spread over them
	call    = "call"    // chain for new connections to one of those ports
)

// callbacks holds the parts of the table that let partners connect to VIPs. It is empty if the plan has no callbacks.
type callbacks struct {
	sets        []nf.Set
	classifiers []nf.Classifier
	spreads     []nf.Spread
	counters    []string
	chains      []nf.Chain

	down    []nf.Rule // exempt packets that go down to a called pod from the rules for packets that come up
	arrives []nf.Rule // for packets that arrive at a VIP
	out     []nf.Rule // for packets that leave into the tunnel
	keep    []nf.Rule // keep the caller's source address
}

// callbacksOf returns the rules for the plan's callbacks. marks has each VIP's mark; routes is the action that counts
// packets by their connection's mark.
//
// Until the pod has answered, packets carry the VIP's mark. That gives them the VIP as the tunnel's outer source, which
// tells the pod's node which VIP the connection belongs to. Later packets go down as replies do, so that a connection
// survives when its pod is not ready for a moment.
func callbacksOf(cfg Config, v6 bool, plan cluster.Plan, marks map[netip.Addr]uint32, routes nf.Action) (c callbacks) {
	mask, device := cfg.Tunnel.Marks.Mask, cfg.Tunnel.Device
	none, down := nf.Masked{Mask: mask}, nf.Masked{Value: cfg.Tunnel.Marks.Value(cfg.Tunnel.Marks.Down()), Mask: mask}
	in := nf.Classifier{Name: callers, Inbound: true}
	at := nf.Classifier{Name: ports, Inbound: true}
	spread := nf.Spread{Name: called}
	var pods []netip.Addr
	admitted := map[uint32]string{}
	for _, b := range plan.Callbacks { // sorted by VIP
		mark, known := marks[b.VIP]
		if !known {
			continue
		}
		if n := len(in.Sources); n == 0 || in.Sources[n-1].Addr != b.VIP {
			of := nf.Source{Addr: b.VIP, Class: n}
			in.Sources, in.Classes = append(in.Sources, of), append(in.Classes, nil)
			at.Sources, at.Classes = append(at.Sources, of), append(at.Classes, nil)
			m := nf.Masked{Value: mark, Mask: mask}
			admitted[mark] = "call-" + b.VIP.String()
			c.chains = append(c.chains, nf.Chain{Name: admitted[mark], Rules: []nf.Rule{{Action: nf.SetMark(m)}, {Action: routes}}})
		}
		port := []nf.ProtocolPorts{{Protocol: uint8(b.Protocol), Ports: nf.Ports{First: b.Port, Last: b.Port}}}
		last := len(in.Classes) - 1
		for _, from := range b.From {
			in.Classes[last] = append(in.Classes[last], nf.Target{CIDR: from, Ports: port, Value: uint32(b.By(from))<<16 | mark})
		}
		at.Classes[last] = append(at.Classes[last], nf.Target{CIDR: netip.PrefixFrom(b.VIP, 0).Masked(), Ports: port, Value: 1})
		spread.Ports = append(spread.Ports, nf.Answered{Addr: b.VIP, Protocol: uint8(b.Protocol), Port: b.Port, By: b.Pods})
		for _, p := range b.Pods {
			pods = append(pods, p.Addr())
		}
	}
	if len(in.Sources) == 0 {
		return c
	}
	c.sets = []nf.Set{{Name: called, Addrs: cluster.SortedAddrs(pods)}}
	c.classifiers, c.spreads, c.counters = []nf.Classifier{in, at}, []nf.Spread{spread}, []string{RefusedCaller}
	c.down = []nf.Rule{
		{Match: nf.Match{In: device, NotMark: &none, DstSet: called}, Action: nf.Return{}, Why: "down to a pod, not up from one"},
		{Match: nf.Match{In: device, NotMark: &none, Protocol: nf.ICMP(v6), DstLocal: true}, Action: nf.Return{}, Why: "the holder asks whether the agent here takes callbacks"},
	}
	c.arrives = []nf.Rule{
		{Match: nf.Match{Mark: &down, State: nf.New}, Action: nf.Classify{By: ports, To: map[uint32]string{1: call}}},
		{Match: nf.Match{Mark: &down, NotConnMark: &none}, Action: routes},
		{Match: nf.Match{Mark: &down, NotConnMark: &none}, Action: nf.Return{}},
	}
	c.out = []nf.Rule{{Match: nf.Match{NotMark: &none, DstSet: called}, Action: nf.Goto{Chain: "reply-out"}}}
	c.keep = []nf.Rule{{Match: nf.Match{NotConnMark: &none, DstSet: called}, Action: nf.KeepSource{}, Why: "before any masquerade, on the pod's own node too"}}
	first := nf.Match{NotIn: device, NotMark: &none}
	c.chains = append(c.chains,
		nf.Chain{Name: "answer", Hook: nf.PreroutingNAT, Rules: []nf.Rule{
			{Match: first, Action: nf.DNAT{By: called}},
			{Match: first, Action: nf.Drop{}, Why: "no pod is ready, and the caller tries again"},
		}},
		nf.Chain{Name: call, Rules: []nf.Rule{
			{Match: nf.Match{State: nf.Midway}, Count: RefusedUnmatched, Action: nf.Drop{}, Why: "a pod would reset what another gateway may know"},
			{Action: nf.Classify{By: callers}},
			{Action: nf.GotoByConnMark{Mask: mask, To: admitted}},
			{Count: RefusedCaller, Action: nf.Drop{}},
		}},
	)
	return c
}
