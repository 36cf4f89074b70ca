package trace

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/internal/netfilter"
)

var (
	vip     = netip.MustParseAddr("192.0.2.10")
	podAddr = netip.MustParseAddr("10.244.2.10")
	nodeEnd = netip.MustParseAddr("192.0.2.2")
	packet  = cluster.Packet{Dst: netip.MustParseAddr("203.0.113.9"), Protocol: cluster.TCP, Port: 443}
)

// wellFacts are those of a path on which nothing is wrong.
func wellFacts() Facts {
	view := cluster.Explanation{
		Found: true, Node: "n2", Addrs: []netip.Addr{podAddr}, Route: "payments", VIP: vip, Addr: podAddr,
		Candidates: []cluster.RouteVerdict{{Route: "payments", SelectedBy: cluster.ByAnnotation, Exists: true, AdmitsNamespace: true}},
	}
	return Facts{
		Question: Question{Namespace: "shop", Pod: "bank", Packet: packet},
		API:      &Pod{Found: true, Node: "n2", Phase: "Running", Addrs: []netip.Addr{podAddr}},
		Agent: &Agent{
			Common: Common{Node: "n2", Live: true, View: view, Device: "sally0", KernelRoute: tunnel.Lookup{Device: "sally0", Table: 5321, Remote: vip}},
			Mark:   0x1500, Remote: vip, Path: &doctor.Path{To: vip, Device: "sally0", Size: 1500, LargestReturned: 1500},
		},
		Gateways: []Gateway{
			{Common: Common{Node: "n1", Live: true, View: view, Device: "sally0", KernelRoute: tunnel.Lookup{Device: "sally0", Table: 5331, Remote: nodeEnd}},
				Name: "gw-0", Configured: true, Held: true, Holder: "gw-0", Voters: []string{"gw-0", "gw-1"}, Quorum: 2, TunnelAddr: vip,
				AssignedAddrs: []netip.Addr{vip}, FenceOpenFor: map[netip.Addr]time.Duration{vip: time.Second}, PartnerRoute: tunnel.Lookup{Device: "eth0", Table: 254}, ReplyTunnelEnd: nodeEnd},
			{Common: Common{Node: "n2", Live: true, View: view}, Name: "gw-1", Configured: true, Holder: "gw-0", Voters: []string{"gw-0", "gw-1"}, Quorum: 2},
		},
		Probe: &Probe{Connected: true, SeenSource: vip},
	}
}

func TestNothingIsWrong(t *testing.T) {
	if r := Walk(wellFacts()); r.FirstWrong != 0 || !r.Complete || r.Pod != "shop/bank" || r.Destination != "203.0.113.9:443 tcp" {
		t.Errorf("%+v", r)
	}
}

// The helper of the kernel that makes FTP's active mode work for other pods does nothing for a selected one.
func TestActiveFTPIsNamed(t *testing.T) {
	f := wellFacts()
	named := func() bool {
		return slices.ContainsFunc(Walk(f).Steps, func(s Step) bool { return s.Verdict == Note && strings.Contains(s.Found, "FTP") })
	}
	if named() {
		t.Error("port 443 is not FTP's")
	}
	if f.Question.Packet.Port = 21; !named() {
		t.Error("nothing says that the active mode does not work")
	}
	if f.Question.Packet.Protocol = cluster.UDP; named() {
		t.Error("FTP is of TCP")
	}
}

func TestThatSCTPIsNotReplicatedIsNamed(t *testing.T) {
	for protocol, want := range map[cluster.Protocol]bool{cluster.TCP: false, cluster.SCTP: true} {
		f := wellFacts()
		f.Question.Packet.Protocol = protocol
		if got := slices.ContainsFunc(Walk(f).Steps, func(s Step) bool { return s.Verdict == Note && strings.Contains(s.Found, "SCTP") }); got != want {
			t.Errorf("%s: named %t, want %t", protocol, got, want)
		}
	}
}

// More gateways than must agree are no "3 of the 2".
func TestVotersAreNotPartOfTheQuorum(t *testing.T) {
	f := wellFacts()
	f.Gateways[0].Voters = append(f.Gateways[0].Voters, "gw-2")
	const want = "gw-0 holds 192.0.2.10; 3 gateways reach each other, and the quorum is 2"
	if steps := Walk(f).Steps; !slices.ContainsFunc(steps, func(s Step) bool { return s.Name == "holder" && s.Verdict == OK && s.Found == want }) {
		t.Errorf("nothing says %q: %+v", want, steps)
	}
}

// unselected takes the route away and leaves these chances.
func unselected(f *Facts, chances ...cluster.RouteVerdict) {
	f.Agent.View.Route, f.Agent.View.VIP, f.Agent.View.Candidates = "", netip.Addr{}, chances
	f.Probe = nil
}

// ownNode are problems of a program with its Node, of which the second keeps no packet back.
var ownNode = []cluster.Problem{
	{Object: cluster.ObjectOf("Node n1"), Field: "status.addresses", Reason: cluster.UnknownNode, Message: "192.0.2.1 is not among them"},
	{Object: cluster.ObjectOf("Node n1"), Field: "--node-name", Reason: cluster.Misconfigured, Message: "another's"},
}

func missing(set bool, object, text string) []netfilter.Pending {
	return []netfilter.Pending{{Set: set, Object: object, Text: text}}
}

// unanswered is a connection that the pod's node sends into the tunnel.
func unanswered(f *Facts) {
	f.Agent.Connections = []Connection{{From: netip.AddrPortFrom(podAddr, 7), Translated: netip.AddrPortFrom(podAddr, 7), Mark: f.Agent.Mark}}
}

// wrongs are one thing wrong each, and the step that tells it.
var wrongs = []struct {
	name        string
	spoil       func(f *Facts)
	step, found string
}{
	{"no pod", func(f *Facts) { f.API.Found = false }, "pod", "there is no Pod shop/bank"},
	{"no address yet", func(f *Facts) { f.API.Addrs = nil }, "pod", "has no address yet"},
	{"unknown to the agent", func(f *Facts) { f.Agent.View = cluster.Explanation{} }, "agent's view", "is not in the agent's cluster state"},
	{"host network", func(f *Facts) { f.Agent.View.HostNetwork = true }, "agent's view", "uses hostNetwork"},
	{"ended", func(f *Facts) { f.Agent.View.Ended = true }, "agent's view", "has ended"},
	{"interface gone", func(f *Facts) { f.Agent.InterfaceGone = true }, "agent's view", "interface"},
	{"agent has another address", func(f *Facts) { f.API.Addrs = []netip.Addr{nodeEnd} }, "agent's view", "the API server has 192.0.2.2"},
	{"two pods of one address", func(f *Facts) { f.Agent.View.Disputed = true }, "agent's view", "another pod has address"},
	{"not selected", func(f *Facts) { unselected(f) }, "selection", "no route selects the pod"},
	{"named and not there", func(f *Facts) { unselected(f, cluster.RouteVerdict{Route: "x", SelectedBy: cluster.ByNamespace}) }, "selection", "lists EgressRoute x, which does not exist"},
	{"not admitted", func(f *Facts) {
		unselected(f, cluster.RouteVerdict{Route: "x", SelectedBy: cluster.ByAnnotation, Exists: true})
	}, "access", "x does not allow namespace shop"},
	{"not admitted, and another route of the pod's does not have it", func(f *Facts) {
		unselected(f, cluster.RouteVerdict{Route: "x", SelectedBy: cluster.ByAnnotation, Exists: true},
			cluster.RouteVerdict{Route: "y", SelectedBy: cluster.ByAnnotation, Exists: true, AdmitsNamespace: true, WhyNoMatch: "elsewhere"})
	}, "access", "x does not allow namespace shop"},
	{"excepted", func(f *Facts) {
		unselected(f, cluster.RouteVerdict{Route: "x", SelectedBy: cluster.ByAnnotation, Exists: true, AdmitsNamespace: true, WhyNoMatch: "it is in except"})
	}, "destination", "EgressRoute x: it is in except"},
	{"not applied", func(f *Facts) { f.Agent.ApplyError = "no room" }, "agent", "no room"},
	{"set", func(f *Facts) { f.Agent.PendingFilter = missing(true, "set routes-sources", "element missing") }, "sets", "routes-sources"},
	{"rule", func(f *Facts) { f.Agent.PendingFilter = missing(false, "chain steer", "rule missing") }, "rules", "chain steer"},
	{"ip rule", func(f *Facts) { f.Agent.PendingTunnel.Rules = []string{"add ip rule 95"} }, "ip rule", "add ip rule 95"},
	{"tunnel", func(f *Facts) {
		f.Agent.PendingTunnel = tunnel.Pending{Device: []string{"device sally0 is down"}, Routes: []string{"add route"}}
	}, "tunnel", "is down"},
	{"rp_filter", func(f *Facts) { f.Agent.Settings = []string{"rp_filter is 1"} }, "tunnel", "rp_filter is 1"},
	{"table", func(f *Facts) { f.Agent.PendingTunnel.Routes = []string{"add route"} }, "table", "add route"},
	{"another's rule first", func(f *Facts) { f.Agent.KernelRoute.Device = "wg0" }, "route", "to device wg0"},
	{"no way", func(f *Facts) { f.Agent.KernelRouteError = "unreachable" }, "route", "unreachable"},
	{"no gateway has the VIP", func(f *Facts) { f.Gateways[0].Configured, f.Gateways[1].Configured = false, false }, "holder", "no gateway is configured"},
	{"nobody holds", func(f *Facts) {
		for i := range f.Gateways {
			f.Gateways[i].Held, f.Gateways[i].Holder, f.Gateways[i].Voters = false, "", f.Gateways[i].Voters[:1]
		}
	}, "holder", "reaches 1 of the 2 gateways needed for a quorum"},
	{"nobody can hold", func(f *Facts) {
		for i := range f.Gateways {
			f.Gateways[i].Held, f.Gateways[i].Holder, f.Gateways[i].WhyIneligible = false, "", "eth0 has no carrier"
		}
	}, "holder", "eth0 has no carrier"},
	{"nobody holds yet", func(f *Facts) {
		for i := range f.Gateways {
			f.Gateways[i].Held, f.Gateways[i].Holder, f.Gateways[i].Voters = false, "", []string{"gw-0", "gw-1", "gw-2"}
		}
	}, "holder", "no gateway holds 192.0.2.10: gw-0 has a quorum, and an election is in progress"},
	{"two hold", func(f *Facts) { f.Gateways[1].Held = true }, "holder", "gw-0 and gw-1 hold"},
	{"large packets do not pass", func(f *Facts) { f.Agent.Path.LargestReturned = 1400 }, "mtu", "the path MTU is too small: packets of 1400 bytes pass, but the tunnel needs 1500"},
	{"not applied by the holder", func(f *Facts) { f.Gateways[0].ApplyError = "no room" }, "gateway", "the latest rules could not be applied: no room"},
	{"gateway's view is older", func(f *Facts) { f.Gateways[0].View.Route = "" }, "admission", "matches no route"},
	{"a pod of another node has the address", func(f *Facts) { f.Gateways[0].View.Disputed = true }, "admission", "another pod has address 10.244.2.10, too"},
	{"admission", func(f *Facts) { f.Gateways[0].PendingFilter = missing(true, "set peers", "element missing") }, "admission", "set peers"},
	{"gateway's rules", func(f *Facts) { f.Gateways[0].PendingFilter = missing(false, "chain inner", "is missing") }, "gateway's rules", "chain inner"},
	{"translation", func(f *Facts) {
		f.Gateways[0].PendingFilter = missing(false, "chain source", `rule "snat to 192.0.2.10" is missing`)
	}, "SNAT", "snat to"},
	{"address", func(f *Facts) { f.Gateways[0].AssignedAddrs = nil }, "address", "no interface of the holder has 192.0.2.10"},
	{"an agent without via=", func(f *Facts) {
		h := &f.Gateways[0]
		h.TunnelAddr = vip.Next()
		h.AssignedAddrs = append(h.AssignedAddrs, h.TunnelAddr)
		h.FenceOpenFor[h.TunnelAddr] = time.Second
	}, "address", "the holder accepts the tunnel only at 192.0.2.11"},
	{"fence", func(f *Facts) { f.Gateways[0].FenceOpenFor = nil }, "address", "the fence is closed"},
	{"conflict", func(f *Facts) { f.Gateways[0].Conflict = "another host claims it" }, "address", "another host"},
	{"impaired holder", func(f *Facts) { f.Gateways[0].Impairments = []string{"the next hop is silent"} }, "impaired", "the next hop is silent"},
	{"no way out", func(f *Facts) { f.Gateways[0].PartnerRouteError = "unreachable" }, "way out", "unreachable"},
	{"out by another interface than the VIP's", func(f *Facts) { f.Gateways[0].Interface = "partners" }, "way out", "is on partners, but its traffic leaves through"},
	{"out into the tunnel", func(f *Facts) { f.Gateways[0].PartnerRoute.Device = "sally0" }, "way out", "into the tunnel"},
	{"reply rule", func(f *Facts) { f.Gateways[0].PendingTunnel.Rules = []string{"add ip rule"} }, "reply rule", "add ip rule"},
	{"reply route", func(f *Facts) { f.Gateways[0].PendingTunnel.Routes = []string{"add route"} }, "reply route", "add route"},
	{"agent of no Node", func(f *Facts) { f.Agent.AddNodeProblems(ownNode) }, "route", "Node n1: status.addresses: 192.0.2.1 is not among them"},
	{"gateway of no Node", func(f *Facts) { f.Gateways[0].AddNodeProblems(ownNode) }, "reply", "Node n1: status.addresses: 192.0.2.1 is not among them"},
	{"reply to another node", func(f *Facts) { f.Gateways[0].KernelRoute.Remote = vip }, "reply", "tunnel end 192.0.2.10"},
	{"a masquerade on the pod's node", func(f *Facts) {
		f.Agent.Connections = []Connection{{From: netip.AddrPortFrom(f.Agent.View.Addr, 7), Translated: netip.AddrPortFrom(nodeEnd, 8), Mark: f.Agent.Mark}}
	}, "connections", "the connection from port 7 enters the tunnel with source 192.0.2.2:8"},
	{"another translation", func(f *Facts) {
		f.Gateways[0].Connections = []Connection{{Translated: netip.AddrPortFrom(nodeEnd, 7)}}
	}, "connections", "is SNATed to 192.0.2.2:7"},
	{"lost on the way to the gateway", func(f *Facts) { unanswered(f) }, "connections", "1 went into the tunnel to 192.0.2.10, and none came out of it"},
	{"lost on the way back", func(f *Facts) {
		unanswered(f)
		f.Gateways[0].Connections = []Connection{{From: netip.AddrPortFrom(podAddr, 7), Translated: netip.AddrPortFrom(vip, 7), Answered: true}}
	}, "connections", "replies went into the tunnel to 192.0.2.2, and none came out of it"},
	{"nothing of any size passes", func(f *Facts) { f.Agent.Path.LargestReturned = 0 }, "connections", "no ping of any size comes back from 192.0.2.10"},
	{"a Service by kube-proxy's mode ipvs", func(f *Facts) {
		f.Dialled = cluster.Packet{Dst: netip.MustParseAddr("10.96.0.7"), Protocol: cluster.TCP, Port: 443}
		f.Agent.IPVS, f.Agent.Connections = true, []Connection{{From: netip.AddrPortFrom(podAddr, 7), Translated: netip.AddrPortFrom(nodeEnd, 8)}}
	}, "connections", "the connection from port 7 is not steered"},
	{"no connection", func(f *Facts) { f.Probe = &Probe{Error: "timeout"} }, "probe", "timeout"},
	{"seen as the node", func(f *Facts) { f.Probe.SeenSource = nodeEnd }, "probe", "the server saw 192.0.2.2"},
}

// unasked are faults of those that were asked.
var unasked = map[string]func(f *Facts){
	"agent": func(f *Facts) { f.Agent, f.Silent = nil, []Silent{{"agent", "n2", "refused"}} },
	"gateways": func(f *Facts) {
		f.Gateways = nil
		f.Silent = []Silent{{"gateway", "n1", "refused"}}
	},
	"holder":                        func(f *Facts) { f.Gateways = f.Gateways[1:] },
	"holder, which does not answer": func(f *Facts) { f.Gateways, f.Silent = f.Gateways[1:], []Silent{{"gateway", "n1", "refused"}} },
	"mtu":                           func(f *Facts) { f.Agent.Path.LargestReturned, f.Agent.Path.Error = 0, "not allowed" },
	"kernel":                        func(f *Facts) { f.Agent.Errors = []string{"no answer"} },
}

func TestStepsAreAllThatThereAre(t *testing.T) {
	seen := map[string]bool{}
	walk := func(spoil func(f *Facts)) {
		f := wellFacts()
		spoil(&f)
		for _, s := range Walk(f).Steps {
			seen[s.Name] = true
		}
	}
	for _, w := range wrongs {
		walk(w.spoil)
	}
	for _, spoil := range unasked {
		walk(spoil)
	}
	walk(func(f *Facts) { f.Agent.DivertedAt = []string{"eth0"} })
	walk(func(f *Facts) {
		for i := range f.Gateways {
			f.Gateways[i].Limits.Megabits = 30
		}
	})
	if got, want := slices.Sorted(maps.Keys(seen)), slices.Sorted(slices.Values(Steps)); !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestTheFirstThingWrong(t *testing.T) {
	for _, test := range wrongs {
		t.Run(test.name, func(t *testing.T) {
			f := wellFacts()
			test.spoil(&f)
			r := Walk(f)
			if r.FirstWrong == 0 {
				t.Fatalf("nothing is wrong: %+v", r.Steps)
			}
			if s := r.Steps[r.FirstWrong-1]; s.Name != test.step || !strings.Contains(s.Found, test.found) || s.Cure == "" || s.Expected == "" {
				t.Errorf("%+v", s)
			}
		})
	}
}

func TestAConnectionMayKeepAFormerVIP(t *testing.T) {
	f := wellFacts()
	f.Gateways[0].VIPs = []netip.Addr{vip, vip.Next()}
	f.Gateways[0].Connections = []Connection{{Translated: netip.AddrPortFrom(vip.Next(), 7), Answered: true}}
	if r := Walk(f); r.FirstWrong != 0 {
		t.Errorf("%+v", r.Steps[r.FirstWrong-1])
	}
}

func TestWhatCouldNotBeAskedIsNotWell(t *testing.T) {
	for name, spoil := range unasked {
		f := wellFacts()
		spoil(&f)
		if r := Walk(f); r.Complete || r.FirstWrong != 0 {
			t.Errorf("%s: %+v", name, r)
		}
	}
	f := wellFacts()
	f.Silent = []Silent{{"gateway", "n3", "refused"}} // one of three: the path is known
	if r := Walk(f); !r.Complete || r.FirstWrong != 0 {
		t.Errorf("%+v", r)
	}
}

// What may be so on a path that is well is not called wrong.
func TestWhatMayBeWell(t *testing.T) {
	for name, spoil := range map[string]func(f *Facts){
		"pings are dropped, connections are answered": func(f *Facts) {
			unanswered(f)
			f.Agent.Path.LargestReturned, f.Agent.Connections[0].Answered = 0, true
		},
		"the partner is away": func(f *Facts) {
			unanswered(f)
			f.Gateways[0].Connections = []Connection{{Translated: netip.AddrPortFrom(vip, 7)}}
		},
		"a connection from before the route": func(f *Facts) {
			f.Agent.Connections = []Connection{{From: netip.AddrPortFrom(podAddr, 7), Translated: netip.AddrPortFrom(nodeEnd, 8), Answered: true}}
		},
	} {
		f := wellFacts()
		spoil(&f)
		if r := Walk(f); r.FirstWrong != 0 {
			t.Errorf("%s: %+v", name, r.Steps[r.FirstWrong-1])
		}
	}
	f := wellFacts()
	unanswered(&f)
	f.Gateways[0].Errors = []string{"no answer"}
	if r := Walk(f); r.FirstWrong != 0 || r.Complete {
		t.Errorf("a gateway that cannot read its connections: %+v", r)
	}
}

func TestDestinationAndPodName(t *testing.T) {
	for text, want := range map[string]cluster.Packet{
		"203.0.113.9:443":     packet,
		"203.0.113.9:443/tcp": packet,
		"203.0.113.9:53/udp":  {Dst: packet.Dst, Protocol: cluster.UDP, Port: 53},
		"203.0.113.9":         {}, "203.0.113.9:0": {}, "203.0.113.9:70000": {}, "203.0.113.9:53/icmp": {}, "bank.example:443": {}, "": {},
		"[2001:db8::9]:443":              {Dst: netip.MustParseAddr("2001:db8::9"), Protocol: cluster.TCP, Port: 443},
		"[2001:0DB8:0:0:0:0:0:9]:53/udp": {Dst: netip.MustParseAddr("2001:db8::9"), Protocol: cluster.UDP, Port: 53},
		"[::ffff:203.0.113.9]:443":       packet,
		"2001:db8::9:443":                {}, "2001:db8::9": {}, "[fe80::1%eth0]:443": {},
	} {
		got, err := Destination(text)
		if got != want || (err == nil) != want.Dst.IsValid() {
			t.Errorf("%q: %v %v", text, got, err)
		}
		if err != nil && !strings.Contains(err.Error(), "give a") && !strings.Contains(err.Error(), "give ADDRESS:PORT, [IPV6ADDRESS]:PORT") {
			t.Errorf("%q: no cure: %v", text, err)
		}
	}
	for text, want := range map[string][2]string{
		"bank": {"default", "bank"}, "bank.shop": {"shop", "bank"}, "bank.v1.shop": {"shop", "bank.v1"}, "bank.": {}, ".shop": {}, "": {},
	} {
		q, err := PodName(text, "default")
		if (err != nil) != (want == [2]string{}) || err == nil && [2]string{q.Namespace, q.Pod} != want {
			t.Errorf("%q: %+v %v", text, q, err)
		}
	}
}

func TestAHolderThatWasNotAskedIsNotBlamed(t *testing.T) {
	for name, want := range map[string]string{"holder": "but was not queried", "holder, which does not answer": "but is not among the gateways that answered"} {
		f := wellFacts()
		unasked[name](&f)
		if steps := Walk(f).Steps; !slices.ContainsFunc(steps, func(s Step) bool { return strings.HasSuffix(s.Found, want) }) {
			t.Errorf("%s: no step ends with %q: %+v", name, want, steps)
		}
	}
}

func TestNoAdviceAddsAnAddressThatNoRouteCanMatch(t *testing.T) {
	for dst, want := range map[string]bool{"169.254.10.1": false, "fe80::1": false, "224.0.0.9": false, "198.51.100.1": true} {
		view := cluster.Snapshot{Routes: []cluster.Route{{Name: "x", VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.10")}}}}
		verdict := cluster.Verdicts(view, &cluster.Pod{Annotated: true, Annotation: "x"}, cluster.Packet{Dst: netip.MustParseAddr(dst)})[0]
		verdict.AdmitsNamespace = true
		f := wellFacts()
		unselected(&f, verdict)
		if said := fmt.Sprint(Walk(f).Steps); strings.Contains(said, "add it to the route") != want {
			t.Errorf("%s: %s", dst, said)
		}
	}
}

func TestAHostInABlockIsExplained(t *testing.T) {
	host := netip.MustParsePrefix("192.0.2.150/32")
	const rejects, passes = "so the node rejects the connection", "so it does not get the VIP"
	for name, c := range map[string]struct {
		edit func(*cluster.Snapshot)
		says []string
	}{
		"covered":  {func(*cluster.Snapshot) {}, []string{"block 192.0.2.128/27", rejects, "except"}},
		"excepted": {func(s *cluster.Snapshot) { s.Routes[1].Destinations[0].Except = []netip.Prefix{host} }, []string{passes}},
		"open":     {func(s *cluster.Snapshot) { s.Routes[1].FailOpen = true }, []string{"block 192.0.2.128/27", passes}},
		"a node": {
			func(s *cluster.Snapshot) { s.Nodes = []cluster.Node{{Name: "n9", Addrs: []netip.Addr{host.Addr()}}} },
			[]string{"an address of Node n9"},
		},
	} {
		route := func(name, cidr string) cluster.Route {
			destinations := []cluster.Destination{{CIDR: netip.MustParsePrefix(cidr)}}
			return cluster.Route{Name: name, VIPs: []netip.Addr{vip}, Destinations: destinations}
		}
		view := cluster.Snapshot{
			Routes:     []cluster.Route{route("a", "203.0.113.0/24"), route("b", "0.0.0.0/0")},
			Namespaces: []cluster.Namespace{{Name: "shop"}},
		}
		c.edit(&view)
		view = view.WithBlocks(cluster.Blocks{vip: netip.MustParsePrefix("192.0.2.128/27")})
		pod := cluster.Pod{Namespace: "shop", Annotated: true, Annotation: "a,b"}
		f := wellFacts()
		f.Question.Packet.Dst = host.Addr()
		unselected(&f, cluster.Verdicts(view, &pod, f.Question.Packet)...)
		for _, want := range c.says {
			if said := fmt.Sprint(Walk(f).Steps); !strings.Contains(said, want) {
				t.Errorf("%s: nothing says %q: %s", name, want, said)
			}
		}
	}
}

func TestARejectedFamilyIsExplained(t *testing.T) {
	f := wellFacts()
	f.Question.Packet.Dst = netip.MustParseAddr("2001:db8:7::5")
	f.Agent.View.VIP = netip.Addr{}
	f.Probe = nil
	r := Walk(f)
	last := r.Steps[len(r.Steps)-1]
	if r.FirstWrong != len(r.Steps) || !strings.Contains(last.Found, "has no IPv6 "+
		"VIP") || !strings.Contains(last.Cure, "spec.vips") {
		t.Errorf("the steps are %+v", r.Steps)
	}
}
