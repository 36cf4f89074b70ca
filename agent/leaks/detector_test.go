package leaks

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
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
	spared    steer.Grace // by the rules of the last search
}

func to(cidr string) []cluster.Destination {
	return []cluster.Destination{{CIDR: netip.MustParsePrefix(cidr)}}
}

func newNode() *node {
	return &node{
		Config: Config{StartedWithoutRules: true, Booted: booted}, now: booted.Add(2 * time.Hour),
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
	isFirst := n.Detector == nil
	if isFirst {
		n.Detector = New(n.Config)
	}
	n.now = n.now.Add(Grace)
	plan, _ := cluster.Build(n.snapshot(), nil)
	n.Expect(View{Snapshot: n.snapshot(), Plan: plan, Networks: n.networks, Live: true}, n.now)
	if isFirst && !n.StartedWithoutRules {
		n.Inherit(conns, n.spared.OtherSites, n.now)
	}
	n.SetApplied(!n.unapplied, n.now)
	for _, c := range conns {
		n.Saw(c)
	}
	n.spared = n.Spared()
	return slices.Contains(slices.Collect(maps.Values(n.Judge(conns, n.isLocal, n.now))), true)
}

func (n *node) isLocal(a netip.Addr) bool { return a == n.local }

// A step is part of a node's past.
type step func(*node)

// while searches without connections in a changed view.
func while(change step) step {
	return func(n *node) {
		before := *n
		change(n)
		steered(n)
		n.route = before.route
		n.pod = before.pod
		n.others = before.others
	}
}

// steered searches without connections, and again when the grace periods are over.
func steered(n *node) {
	n.search()
	n.Judge(nil, n.isLocal, n.now.Add(Grace))
}

// justSelected searches a second before the next search, so that the pod's grace period still runs then.
func justSelected(n *node) {
	n.search()
	n.now = n.now.Add(time.Second - Grace)
}

func restarted(n *node) {
	withRules(n)
	saved(n)
	n.Detector = nil
}

func connected(n *node)  { n.search(n.conn) }
func withRules(n *node)  { n.StartedWithoutRules = false }
func saved(n *node)      { n.Saved = n.snapshot() }
func oldRoute(n *node)   { n.route.Created = booted.Add(-time.Hour) }
func youngPod(n *node)   { n.pod.Created = n.route.Created }
func unselected(n *node) { n.pod.Annotation = "" }
func noRoute(n *node)    { n.route.Name = "other" }
func noPod(n *node)      { n.pod.Addrs = nil }
func failOpen(n *node)   { n.route.FailOpen = true }
func nextPod(n *node)    { n.pod.UID = "2" }
func elsewhere(n *node)  { n.route.Destinations = to("198.51.100.0/24") }
func closed(n *node)     { n.conn.Open = false }
func byService(n *node)  { n.conn.Dialled = service }
func hostname(n *node)   { n.route.Destinations = []cluster.Destination{{Host: "api.example"}} }
func wildcard(n *node)   { n.route.Destinations = []cluster.Destination{{Host: "*.example"}} }
func resolved(n *node)   { n.others.Names = cluster.Names{vip: {"api.example": {partner.Addr()}}} }

func moved(n *node)       { n.others.Names = cluster.Names{vip: {"api.example": {partner.Addr().Next()}}} }
func later(n *node)       { n.now = n.now.Add(resolveWithin) }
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

func otherNode(n *node) {
	n.others.Nodes = []cluster.Node{{Name: "n4", PodCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.4.0/24")}}}
}

func noOtherNode(n *node) { n.others.Nodes = nil }

func published(n *node) {
	n.local = nodeIP
	n.conn.Dialled = netip.AddrPortFrom(nodeIP, 8080)
	n.conn.DNATed = true
}

func TestWhichConnectionsAreEndedAndReported(t *testing.T) {
	const ended, open, silent = "has ended it", "still open", ""
	const never, atOnce, afterGrace = "never", "at once", "after the grace period"
	for _, c := range []struct {
		name string
		past []step
		ends string
		says string
	}{
		{"a node that booted after the route", []step{oldRoute}, atOnce, ended},
		{"a pod that is younger than the route", []step{youngPod}, atOnce, ended},
		{"a short connection on a new node", []step{oldRoute, closed}, atOnce, ended},
		{"a hostname on a new node", []step{oldRoute, hostname, steered, resolved}, atOnce, ended},
		{"a reboot", []step{saved}, atOnce, ended},
		{"flushed rules", []step{steered}, atOnce, ended},
		{"a route that returns", []step{steered, while(noRoute)}, afterGrace, ended},
		{"an annotation that returns", []step{steered, while(unselected)}, afterGrace, ended},
		{"a destination that returns", []step{steered, while(elsewhere)}, afterGrace, ended},
		{"a hostname that returns", []step{hostname, while(resolved), while(noRoute), steered, resolved}, afterGrace, ended},
		{"a new pod that was not held", []step{while(noPod), youngPod}, atOnce, ended},
		{"an address reused while the agent was down", []step{withRules, saved, nextPod}, atOnce, ended},
		{"the previous pod's connection", []step{while(unselected), nextPod, closed}, atOnce, silent},
		{"that of a pod that left a moment ago", []step{while(unselected), while(noPod), nextPod, youngPod, closed}, atOnce, silent},
		{"an unknown source", []step{steered, func(n *node) { n.conn.Source = netip.Addr{} }}, atOnce, silent},
		{"a gap after a new address", []step{hostname, while(moved), resolved, steered}, atOnce, ended},
		{"a local port that leads to the partner", []step{steered, published}, atOnce, ended},

		{"a hostname's first address", []step{hostname, steered, resolved}, afterGrace, ended},
		{"a partner without SNAT after a restart", []step{everything, withRules, saved, withoutSNAT}, afterGrace, ended},
		{"a private partner after a restart", []step{everything, withRules, saved, toAPod}, afterGrace, ended},
		{"a first installation", nil, afterGrace, ended},
		{"an upgrade", []step{oldRoute, youngPod, withRules, saved}, afterGrace, ended},
		{"an upgrade without a saved view", []step{oldRoute, youngPod, withRules}, afterGrace, ended},
		{"the first selection", []step{oldRoute, youngPod, while(unselected)}, afterGrace, ended},
		{"a late route", []step{while(noRoute)}, afterGrace, ended},
		{"a new destination", []step{youngPod, while(elsewhere)}, afterGrace, ended},
		{"a running container's first manifest", []step{oldRoute, while(noPod)}, afterGrace, ended},
		{"a late name under a wildcard", []step{wildcard, connected, later, resolved}, afterGrace, ended},
		{"failClosed becomes true", []step{oldRoute, failOpen, connected, connected, func(n *node) { n.route.FailOpen = false }}, afterGrace, ended},
		{"failClosed false", []step{oldRoute, failOpen}, never, open},
		{"refused rules", []step{oldRoute, func(n *node) { n.unapplied = true }}, never, "cannot apply"},
		{"IPVS", []step{steered, byService, func(n *node) { n.local = service.Addr() }}, never, "IPVS"},
		{"a route to a ClusterIP", []step{byService, func(n *node) { n.route.Destinations = to("10.96.0.7/32") }}, afterGrace, ended},
		{"a host inside a block", []step{inABlock, steered}, atOnce, "inside a block"},
		{"a host inside a block, before the route", []step{inABlock, while(noRoute)}, afterGrace, "inside a block"},
		{"a host inside a block, with failClosed false", []step{inABlock, oldRoute, failOpen}, never, "inside a block"},

		{"another site at a new address", []step{hostname, while(moved), resolved}, never, silent},
		{"another site in the pod's grace", []step{hostname, moved, justSelected, resolved}, never, silent},
		{"a connection that is older than the hostname", []step{hostname, moved, connected, resolved}, afterGrace, silent},
		{"another site that becomes a partner", []step{hostname, while(moved), resolved, connected, everything}, afterGrace, silent},
		{"another site at an address that returns", []step{hostname, while(resolved), while(moved), resolved}, never, silent},
		{"another site after a restart", []step{hostname, while(moved), resolved, connected, connected, restarted}, never, silent},
		{"a hostname's address after a restart", []step{hostname, resolved, withRules, saved}, afterGrace, silent},
		{"a deleted node's pod after a restart", []step{everything, withRules, otherNode, saved, noOtherNode, toAPod, withoutSNAT}, never, silent},
		{"the lookup of the DNS server's name", []step{hostname, steered, resolved, lookup, closed}, afterGrace, silent},
		{"a published port", []step{onABridge, steered, published}, never, silent},
		{"an unused address of a block", []step{inABlock, func(n *node) { n.conn.Answered = false }}, never, silent},
		{"an internal host inside a block", []step{everything, inABlock, func(n *node) { n.others.Internal = []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")} }}, never, silent},
		{"a broadcast", []step{everything, steered, func(n *node) { n.conn.To = netip.MustParseAddrPort("255.255.255.255:9") }}, never, silent},
		{"closed before the first selection", []step{while(unselected), closed}, afterGrace, silent},
		{"an unselected pod", []step{steered, unselected}, never, silent},
		{"a Service in a wide CIDR", []step{byService, func(n *node) { n.route.Destinations = to("10.0.0.0/8") }}, never, silent},
		{"a local address", []step{steered, func(n *node) { n.local = partner.Addr() }}, never, silent},
		{"an exception", []step{oldRoute, func(n *node) {
			n.route.Destinations[0].Except = []netip.Prefix{netip.MustParsePrefix("203.0.113.4/30")}
		}}, never, silent},
		{"another port", []step{oldRoute, func(n *node) {
			n.route.Destinations[0].Ports = []cluster.Port{{Protocol: cluster.TCP, First: 80, Last: 80}}
		}}, never, silent},
		{"a deleted node", []step{while(func(n *node) { n.others.Nodes = []cluster.Node{{Name: "n2", Addrs: []netip.Addr{partner.Addr()}}} })}, never, silent},
	} {
		n := newNode()
		for _, step := range c.past {
			step(n)
		}
		ends := never
		endedAtOnce := n.search(n.conn)
		first := n.spared
		if endedAtOnce {
			ends = atOnce
		} else if n.search(n.conn) {
			ends = afterGrace
		}
		if spared := len(first.Pods)+len(first.Destinations) > 0; ends == atOnce && spared {
			t.Errorf("%s: the rules spare %v", c.name, first)
		}
		if ends != c.ends {
			t.Errorf("%s: the connection ends %s, want %s", c.name, ends, c.ends)
		}
		reports, total := n.Reports()
		if (len(reports) == 0) != (c.says == silent) || int(total) != len(reports) || (len(reports) > 0 && !strings.Contains(reports[0].Message, c.says)) {
			t.Errorf("%s: want the report %q, got %d connections in %+v", c.name, c.says, total, reports)
		}
	}
}

func TestTheRulesSpareAConnectionUntilASearchHasSeenItsGraceEnd(t *testing.T) {
	for what, c := range map[string]struct {
		past step
		want string
	}{
		"a new route":       {while(unselected), "{[10.244.1.10] [] []}"},
		"a new destination": {while(elsewhere), "{[] [203.0.113.0/24] []}"},
	} {
		n := newNode()
		oldRoute(n)
		c.past(n)
		n.search(n.conn)
		if n.GraceIsOver(n.now.Add(Grace-time.Second)) || !n.GraceIsOver(n.now.Add(Grace)) {
			t.Errorf("%s: the grace does not end after %s", what, Grace)
		}
		if n.search(n.conn); fmt.Sprint(n.spared) != c.want || !n.GraceIsOver(n.now) {
			t.Errorf("%s: until the search, the rules spare %v, want %s, and an apply after it", what, n.spared, c.want)
		}
		if spared := n.Spared(); len(spared.Pods)+len(spared.Destinations) > 0 || n.GraceIsOver(n.now.Add(time.Hour)) {
			t.Errorf("%s: after the search, the rules spare %v", what, spared)
		}
	}
}

func TestHowLongAReportLasts(t *testing.T) {
	n := newNode()
	n.route.FailOpen = true
	expect := func(when string, reports, news int) {
		t.Helper()
		all, _ := n.Reports()
		if fresh := n.NewReports(); len(all) != reports || len(fresh) != news {
			t.Errorf("%s: %d reports, %d of them new", when, len(all), len(fresh))
		}
	}
	n.search(n.conn)
	expect("a request is in flight at the selection", 0, 0)
	n.search(n.conn)
	expect("it stays open", 1, 1)
	n.search()
	expect("it has closed", 0, 0)
	n.route.FailOpen = false
	steered(n)
	for i := range 10 {
		n.conn.ID++
		n.search(n.conn)
		expect("gaps repeat", 1, max(0, 1-i))
	}
	n.search()
	expect("the gaps are over", 1, 0)
	n.now = n.now.Add(reportKeptFor)
	n.search()
	expect("much later", 0, 0)
}
