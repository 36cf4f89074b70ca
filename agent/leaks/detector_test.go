package leaks

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

var (
	booted  = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	podAddr = netip.MustParseAddr("10.244.1.10")
	nodeIP  = netip.MustParseAddr("192.0.2.1")
	vip     = netip.MustParseAddr("192.0.2.10")
	partner = netip.MustParseAddrPort("203.0.113.5:443")
	service = netip.MustParseAddrPort("10.96.0.7:443")
)

// node has one pod, one route that is younger than the boot, and one connection that is not steered.
type node struct {
	*Detector
	Config
	route     cluster.Route
	pod       cluster.Pod
	others    cluster.Snapshot
	conn      Connection
	local     netip.Addr
	unapplied bool
	networks  []netip.Prefix
	blocks    cluster.Blocks
	now       time.Time
}

func to(cidr string) []cluster.Destination {
	return []cluster.Destination{{CIDR: netip.MustParsePrefix(cidr)}}
}

func newNode() *node {
	return &node{
		Config: Config{Bare: true, Booted: booted}, now: booted.Add(2 * time.Hour),
		route: cluster.Route{Name: "payments", Created: booted.Add(time.Hour), VIPs: []netip.Addr{vip}, Destinations: to("203.0.113.0/24")},
		pod:   cluster.Pod{Namespace: "shop", Name: "web", UID: "1", Addrs: []netip.Addr{podAddr}, Annotation: "payments", Annotated: true},
		conn:  Connection{ID: 1, Pod: podAddr, Protocol: cluster.TCP, Dialled: partner, To: partner, Source: nodeIP, Open: true, Answered: true},
	}
}

func (n *node) snapshot() cluster.Snapshot {
	s := n.others
	s.Routes = []cluster.Route{n.route}
	s.Pods = []cluster.Pod{n.pod}
	return s.WithBlocks(n.blocks)
}

// search applies the view, searches the connections, and reports whether any is ended.
func (n *node) search(conns ...Connection) bool {
	if n.Detector == nil {
		n.Detector = New(n.Config)
	}
	n.now = n.now.Add(20 * time.Second)
	plan, _ := cluster.Build(n.snapshot(), nil)
	n.Follow(View{Snapshot: n.snapshot(), Plan: plan, Networks: n.networks, Live: true, Applied: !n.unapplied}, n.now)
	s := n.Begin()
	conns = slices.DeleteFunc(conns, func(c Connection) bool { return !s.Suspects(c) })
	return len(s.Judge(conns, n.isLocal, n.now)) > 0
}

func (n *node) isLocal(a netip.Addr) bool { return a == n.local }

// A step is part of a node's past.
type step func(*node)

// while searches without connections in a changed view.
func while(change step) step {
	return func(n *node) {
		before := *n
		change(n)
		n.search()
		n.route = before.route
		n.pod = before.pod
		n.others = before.others
	}
}

func steered(n *node)    { n.search() }
func strict(n *node)     { n.Strict = true }
func withRules(n *node)  { n.Bare = false }
func saved(n *node)      { n.Saved = n.snapshot() }
func oldRoute(n *node)   { n.route.Created = booted.Add(-time.Hour) }
func youngPod(n *node)   { n.pod.Created = n.route.Created }
func unselected(n *node) { n.pod.Annotation = "" }
func noRoute(n *node)    { n.route.Name = "other" }
func noPod(n *node)      { n.pod.Addrs = nil }
func nextPod(n *node)    { n.pod.UID = "2" }
func elsewhere(n *node)  { n.route.Destinations = to("198.51.100.0/24") }
func closed(n *node)     { n.conn.Open = false }
func byService(n *node)  { n.conn.Dialled = service }
func hostname(n *node)   { n.route.Destinations = []cluster.Destination{{Host: "api.example"}} }
func resolved(n *node)   { n.others.Names = cluster.Names{vip: {"api.example": {partner.Addr()}}} }

func moved(n *node) { n.others.Names = cluster.Names{vip: {"api.example": {partner.Addr().Next()}}} }
func later(n *node) { n.now = n.now.Add(resolveWithin) }
func alsoByCIDR(n *node) {
	n.route.Destinations = append(n.route.Destinations, to("203.0.113.0/24")...)
}
func everything(n *node)  { n.route.Destinations = to("0.0.0.0/0") }
func withoutSNAT(n *node) { n.conn.Source = podAddr }
func inABlock(n *node)    { n.blocks = cluster.Blocks{vip: netip.MustParsePrefix("203.0.113.0/27")} }
func onABridge(n *node)   { n.networks = []netip.Prefix{netip.MustParsePrefix("203.0.113.0/27")} }

func toAPod(n *node) {
	n.conn.To = netip.MustParseAddrPort("10.244.4.10:80")
	n.conn.Dialled = n.conn.To
}

func lookup(n *node) {
	n.conn.Protocol = cluster.UDP
	n.conn.To = netip.AddrPortFrom(partner.Addr(), 53)
	n.conn.Dialled = n.conn.To
}

func forDNS(n *node) {
	n.route.Destinations[0].Ports = []cluster.Port{{Protocol: cluster.UDP, First: 53, Last: 53}}
}

func published(n *node) {
	n.local = nodeIP
	n.conn.Dialled = netip.AddrPortFrom(nodeIP, 8080)
	n.conn.DNATed = true
}

func TestWhichConnectionsAreEndedAndReported(t *testing.T) {
	const ended, open, silent = "has ended it", "still open", ""
	for _, c := range []struct {
		name string
		past []step
		ends bool
		says string
	}{
		{"a node that booted after the route", []step{oldRoute}, true, ended},
		{"a pod that is younger than the route", []step{youngPod}, true, ended},
		{"a short connection on a new node", []step{oldRoute, closed}, true, ended},
		{"a hostname on a new node", []step{oldRoute, hostname, steered, resolved}, true, ended},
		{"a reboot", []step{saved}, true, ended},
		{"flushed rules", []step{steered}, true, ended},
		{"a route that returns", []step{steered, while(noRoute)}, true, ended},
		{"an annotation that returns", []step{steered, while(unselected)}, true, ended},
		{"a destination that returns", []step{steered, while(elsewhere)}, true, ended},
		{"a hostname that returns", []step{hostname, while(resolved), while(noRoute), steered, resolved}, true, ended},
		{"a new pod that was not held", []step{while(noPod), youngPod}, true, ended},
		{"an address reused while the agent was down", []step{withRules, saved, nextPod}, true, ended},
		{"the previous pod's connection", []step{while(unselected), nextPod, closed}, true, silent},
		{"that of a pod that left a moment ago", []step{while(unselected), while(noPod), nextPod, youngPod, closed}, true, silent},
		{"an unknown source", []step{steered, func(n *node) { n.conn.Source = netip.Addr{} }}, true, silent},
		{"the first selection, strict", []step{strict, while(unselected)}, true, ended},
		{"a hostname's first address, strict", []step{strict, hostname, steered, resolved}, true, ended},
		{"a gap after a new address", []step{hostname, while(moved), resolved, steered}, true, ended},
		{"a new address that a CIDR had before", []step{hostname, alsoByCIDR, while(moved), resolved}, true, ended},
		{"a DNS query in a gap", []step{hostname, resolved, steered, lookup}, true, ended},
		{"a DNS query that a CIDR has too", []step{oldRoute, hostname, alsoByCIDR, resolved, lookup}, true, ended},
		{"a DNS query of a route for DNS", []step{oldRoute, hostname, forDNS, steered, resolved, lookup}, true, ended},
		{"a local port that leads to the partner", []step{steered, published}, true, ended},
		{"a partner without SNAT after a restart", []step{strict, everything, withRules, saved, withoutSNAT}, true, ended},
		{"a private partner after a restart", []step{strict, everything, withRules, saved, toAPod}, true, ended},

		{"a first installation", nil, false, open},
		{"an upgrade", []step{oldRoute, youngPod, withRules, saved}, false, open},
		{"an upgrade without a saved view", []step{oldRoute, youngPod, withRules}, false, open},
		{"the first selection", []step{oldRoute, youngPod, while(unselected)}, false, open},
		{"a late route", []step{while(noRoute)}, false, open},
		{"a new destination", []step{youngPod, while(elsewhere)}, false, open},
		{"a running container's first manifest", []step{oldRoute, while(noPod)}, false, open},
		{"failClosed false", []step{strict, oldRoute, func(n *node) { n.route.FailOpen = true }}, false, open},
		{"refused rules", []step{oldRoute, func(n *node) { n.unapplied = true }}, false, "cannot apply"},
		{"IPVS", []step{steered, byService, func(n *node) { n.local = service.Addr() }}, false, "IPVS"},
		{"a route to a ClusterIP", []step{byService, func(n *node) { n.route.Destinations = to("10.96.0.7/32") }}, false, "endpoints"},
		{"a host inside a block", []step{strict, inABlock, steered}, false, "inside a block"},

		{"another site at a new address", []step{strict, hostname, while(moved), resolved}, false, silent},
		{"another site at an address that returns", []step{hostname, while(resolved), while(moved), resolved}, false, silent},
		{"another site at a late first address", []step{strict, hostname, steered, later, resolved}, false, silent},
		{"another site after a restart", []step{strict, hostname, withRules, saved, resolved}, false, silent},
		{"a deleted node's pod after a restart", []step{strict, everything, withRules, saved, toAPod, withoutSNAT}, false, silent},
		{"the lookup of the DNS server's name, strict", []step{strict, hostname, steered, resolved, lookup}, false, silent},
		{"that lookup on a new node", []step{oldRoute, hostname, steered, resolved, lookup}, false, silent},
		{"a published port", []step{onABridge, steered, published}, false, silent},
		{"an unused address of a block", []step{inABlock, func(n *node) { n.conn.Answered = false }}, false, silent},
		{"an internal host inside a block", []step{everything, inABlock, func(n *node) { n.others.Internal = []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")} }}, false, silent},
		{"a broadcast", []step{everything, steered, func(n *node) { n.conn.To = netip.MustParseAddrPort("255.255.255.255:9") }}, false, silent},
		{"closed before the first selection", []step{while(unselected), closed}, false, silent},
		{"an unselected pod", []step{steered, unselected}, false, silent},
		{"a Service in a wide CIDR", []step{byService, func(n *node) { n.route.Destinations = to("10.0.0.0/8") }}, false, silent},
		{"a local address", []step{steered, func(n *node) { n.local = partner.Addr() }}, false, silent},
		{"an exception", []step{oldRoute, func(n *node) {
			n.route.Destinations[0].Except = []netip.Prefix{netip.MustParsePrefix("203.0.113.4/30")}
		}}, false, silent},
		{"another port", []step{oldRoute, func(n *node) {
			n.route.Destinations[0].Ports = []cluster.Port{{Protocol: cluster.TCP, First: 80, Last: 80}}
		}}, false, silent},
		{"a deleted node", []step{while(func(n *node) { n.others.Nodes = []cluster.Node{{Name: "n2", Addrs: []netip.Addr{partner.Addr()}}} })}, false, silent},
	} {
		n := newNode()
		for _, step := range c.past {
			step(n)
		}
		ends := n.search(n.conn)
		if !ends {
			ends = n.search(n.conn)
		}
		if ends != c.ends {
			t.Errorf("%s: the connection is ended: %t", c.name, ends)
		}
		reports, total := n.Reports()
		if (len(reports) == 0) != (c.says == silent) || int(total) != len(reports) || (len(reports) > 0 && !strings.Contains(reports[0].Message, c.says)) {
			t.Errorf("%s: want the report %q, got %d connections in %+v", c.name, c.says, total, reports)
		}
	}
}

func TestARouteThatGoesDuringASearchCausesNoAlarm(t *testing.T) {
	n := newNode()
	n.search()
	s := n.Begin()
	n.Expect(cluster.Plan{})
	if end := s.Judge([]Connection{n.conn}, n.isLocal, n.now); len(end)+len(n.News()) > 0 {
		t.Error("a connection that began after the route counts as a leak")
	}
}

func TestHowLongAReportLasts(t *testing.T) {
	n := newNode()
	expect := func(when string, reports, news int) {
		t.Helper()
		all, _ := n.Reports()
		if fresh := n.News(); len(all) != reports || len(fresh) != news {
			t.Errorf("%s: %d reports, %d of them new", when, len(all), len(fresh))
		}
	}
	n.search(n.conn)
	expect("a request is in flight at the selection", 0, 0)
	n.search(n.conn)
	expect("it stays open", 1, 1)
	n.search()
	expect("it has closed", 0, 0)
	for i := range 10 {
		n.conn.ID++
		n.search(n.conn)
		expect("gaps repeat", 1, max(0, 1-i))
	}
	n.search()
	expect("the gaps are over", 1, 0)
	n.now = n.now.Add(reportLasts)
	n.search()
	expect("much later", 0, 0)
}
