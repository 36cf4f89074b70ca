package agent

import (
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/sallyport/sallyport/agent/dataplane"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/e2e/recording"
	"github.com/sallyport/sallyport/host/apply"
	"github.com/sallyport/sallyport/internal/cidrs"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/model"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
)

// The views come from a small world, in which every kind of hold occurs, and addresses meet often.
var (
	drawnSenders = addrsOf("10.244.1.10", "10.244.1.11", "10.244.1.12", "10.244.1.99", "172.17.0.2", "fd00:244:1::10", "fd00:244:1::11", "fd00:244:1::99")
	drawnTargets = addrsOf("203.0.113.9", "203.0.113.200", "198.51.100.1", "198.51.100.2", "10.20.0.5", "10.50.2.9", "10.244.2.10", "10.1.0.2", "192.0.2.2",
		"2001:db8:5::9", "2001:db8:6::9", "fd00:20::5", "fd00:50::9", "fd00:244:2::10")
	drawnCIDRs = []string{
		"0.0.0.0/0", "203.0.113.0/24", "203.0.113.9/32", "10.20.0.5/32", "10.50.0.0/16", "10.0.0.0/7", "::/0", "2001:db8:5::/48", "fd00:20::5/128", "fd00:50::/32",
	}
	drawnVIPs = addrsOf("192.0.2.10", "192.0.2.11", "2001:db8::10")
)

func addrsOf(texts ...string) (addrs []netip.Addr) {
	for _, text := range texts {
		addrs = append(addrs, netip.MustParseAddr(text))
	}
	return addrs
}

func prefixesOf(texts ...string) (prefixes []netip.Prefix) {
	for _, text := range texts {
		prefixes = append(prefixes, netip.MustParsePrefix(text))
	}
	return prefixes
}

func oneIn(t *rapid.T, n int, what string) bool { return rapid.IntRange(1, n).Draw(t, what) == n }

func drawDestinations(t *rapid.T) (all []cluster.Destination) {
	for _, cidr := range prefixesOf(rapid.SliceOfN(rapid.SampledFrom(drawnCIDRs), 1, 3).Draw(t, "destinations")...) {
		d := cluster.Destination{CIDR: cidr}
		if except := netip.MustParsePrefix("203.0.113.128/25"); cidr.Bits() < except.Bits() && cidr.Overlaps(except) && oneIn(t, 2, "except") {
			d.Except = []netip.Prefix{except}
		}
		if oneIn(t, 3, "ports") {
			d.Ports = []cluster.Port{{Protocol: cluster.TCP, First: 443, Last: 444}}
		}
		all = append(all, d)
	}
	return all
}

func drawView(t *rapid.T) cluster.Snapshot {
	s := cluster.Snapshot{
		OneNode: true, Namespaces: []cluster.Namespace{{Name: "shop"}},
		APIServers: []netip.AddrPort{netip.MustParseAddrPort("198.51.100.2:6443")},
		Names:      cluster.Names{drawnVIPs[0]: {"api.example": addrsOf("198.51.100.1", "2001:db8:6::9")}},
		Nodes: []cluster.Node{
			{Name: "n1", Addrs: addrsOf("192.0.2.1", "2001:db8::1"), PodCIDRs: prefixesOf("10.244.1.0/24", "fd00:244:1::/64")},
			{Name: "n2", Addrs: addrsOf("192.0.2.2", "10.1.0.2"), PodCIDRs: prefixesOf("10.244.2.0/24", "fd00:244:2::/64")},
		},
	}
	if oneIn(t, 2, "pool") {
		s.PodPool = prefixesOf("10.0.0.0/8", "fd00::/8")
	}
	for i := range rapid.IntRange(0, 3).Draw(t, "routes") {
		r := cluster.Route{
			Name: fmt.Sprint("r", i), VIPs: rapid.SampledFrom([][]netip.Addr{drawnVIPs[:1], drawnVIPs[:2], drawnVIPs}).Draw(t, "VIPs"),
			Destinations: drawDestinations(t), RouteOptions: cluster.RouteOptions{FailOpen: oneIn(t, 4, "fails open"), Exclusive: oneIn(t, 4, "exclusive")},
		}
		if oneIn(t, 3, "hostname") {
			r.Destinations = append(r.Destinations, cluster.Destination{Host: "api.example"})
		}
		s.Routes = append(s.Routes, r)
	}
	if oneIn(t, 4, "invalid route") {
		s.Invalid = []cluster.InvalidRoute{{Name: "bad", PodSelector: cluster.Selector{MatchLabels: map[string]string{"pod": "0"}}, Destinations: drawDestinations(t)}}
	}
	if oneIn(t, 3, "blocks") {
		blocks := prefixesOf("203.0.113.0/27", "2001:db8:5::/120")
		s = s.WithBlocks(cluster.Blocks{drawnVIPs[0]: blocks[0], drawnVIPs[2]: blocks[1]})
	}
	for i, addrs := range [][]netip.Addr{addrsOf("10.244.1.10", "fd00:244:1::10"), addrsOf("10.244.1.11", "fd00:244:1::11"), addrsOf("10.244.1.12"), nil} {
		if annotation := rapid.SampledFrom([]string{"none", "", "r0", "r0", "r0,r1", "r1,r2"}).Draw(t, "annotation"); addrs != nil || oneIn(t, 4, "pending") {
			s.Pods = append(s.Pods, cluster.Pod{
				Namespace: "shop", Name: fmt.Sprint("p", i), UID: fmt.Sprint(i), Node: "n1", Addrs: addrs, Labels: map[string]string{"pod": fmt.Sprint(i)},
				Annotated: annotation != "none", Annotation: annotation,
			})
		}
	}
	return s
}

// drawnNode is what an agent wants in one address family.
type drawnNode struct {
	view cluster.Snapshot
	steer.Node
	main nf.Table
}

func (n drawnNode) tables() []nf.Table { return []nf.Table{n.main, n.Guard(), n.Fallback()} }

// drawNodes draws a view and a host, and returns what an agent wants there.
func drawNodes(t *rapid.T) (nodes []drawnNode) {
	log := slog.New(slog.DiscardHandler)
	cfg := Config{NodeName: "n1", NodeIP: netip.MustParseAddr("192.0.2.1"), Tunnel: tunnel.DefaultConfig(), Names: Names{Port: 7966}}
	a := &Agent{cfg: cfg, dataPlane: dataplane.New(dataplane.Config{}, log), hasSteered: true}
	view := drawView(t)
	run := &applyRun{snap: view, local: view, tunnel: cfg.Tunnel, responses: steer.Responses{Tunnel: cfg.Tunnel}}
	run.plan, run.planProblems = cluster.Build(view, nil)
	var missing cluster.MissingAddrs
	if oneIn(t, 6, "awaited") {
		missing.Awaited = []string{"api.example"}
	}
	if oneIn(t, 3, "evicted") {
		missing.Evicted = map[string][]netip.Addr{"api.example": addrsOf("198.51.100.2")}
	}
	run.rulesPlan = missing.WithBlockingRoutes(cluster.DeletedRoutes{}.WithBlockingRoutes(new(cluster.Builder), view, run.plan), view)
	var err error
	if run.policyRoutes, err = cfg.Tunnel.PolicyRoutes(cfg.remotes(run.plan.VIPs)); err != nil {
		t.Fatal(err)
	}
	if oneIn(t, 2, "grace") {
		run.grace = steer.Grace{Pods: addrsOf("10.244.1.10", "fd00:244:1::10"), Destinations: prefixesOf("203.0.113.0/24", "2001:db8:5::/48")}
		run.grace.OtherSites = addrsOf("203.0.113.9", "2001:db8:5::9")
	}
	if oneIn(t, 4, "Docker") {
		a.exemptNetworks = prefixesOf("172.17.0.0/16")
	}
	ipvs, cilium := oneIn(t, 4, "IPVS"), oneIn(t, 3, "Cilium")
	for _, family := range inet.Families {
		w, _ := a.want(run, family)
		if w == nil {
			continue
		}
		inPlaceOfMain := &apply.Wanted{Table: w.Node.Fallback()} // as when Cilium's fwmarks overlap Sallyport's
		a.checkSources(run, w, inPlaceOfMain)
		if err := inPlaceOfMain.Table.Validate(); err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, drawnNode{view, *w.Node, w.Table})
		if ipvs || cilium { // the agent reads these from its host
			other := *w.Node
			other.IPVS, other.Inlets, other.Overlay = ipvs, cilium, cilium && oneIn(t, 2, "overlay")
			nodes = append(nodes, drawnNode{view, other, other.Table()})
		}
	}
	return nodes
}

func TestTheKernelAcceptsEveryTableOfAnyView(t *testing.T) {
	netns.Test(t)
	applier, err := nft.New(slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	rapid.Check(t, func(rt *rapid.T) {
		for _, n := range drawNodes(rt) {
			for _, table := range n.tables() {
				if err := applier.Apply(t.Context(), table); err != nil {
					rt.Fatalf("%v\n%s", err, model.Listing(table))
				}
			}
			if recording.On() { // for older kernels to load
				if err := recording.Take(t.Name()); err != nil {
					rt.Fatal(err)
				}
			}
		}
	})
}

// isCoveredAsWritten reports whether the spec of a route that fails closed asks for the VIP, or for a drop.
func (n drawnNode) isCoveredAsWritten(p model.Packet) bool {
	pod, _ := n.view.FindPod("", p.Src.String())
	isUnknownPod := pod == nil && cidrs.Contain(n.view.Nodes[0].PodCIDRs, p.Src)
	for _, node := range n.view.Nodes {
		if slices.Contains(node.Addrs, p.Dst) || cidrs.Contain(node.PodCIDRs, p.Dst) {
			return false
		}
	}
	return slices.ContainsFunc(n.view.Routes, func(r cluster.Route) bool {
		selects := isUnknownPod || (pod != nil && slices.Contains(strings.Split(pod.Annotation, ","), r.Name))
		return selects && !r.FailOpen && slices.ContainsFunc(r.Destinations, func(d cluster.Destination) bool { return d.Matches(p.Dst, cluster.Protocol(p.Protocol), p.Port) })
	})
}

// isBystander reports whether the packet is from a pod that nothing selects or keeps out.
func (n drawnNode) isBystander(p model.Packet) bool {
	pod, _ := n.view.FindPod("", p.Src.String())
	keepsOut := slices.ContainsFunc(n.view.Routes, func(r cluster.Route) bool { return r.Exclusive })
	return pod != nil && (!pod.Annotated || pod.Annotation == "") && len(n.view.Invalid) == 0 && !keepsOut
}

func isCaught(c *steer.Caught, p model.Packet) bool {
	sender, known := c.Pods[p.Src]
	for cidr, unknown := range c.Ranges {
		if !known && cidr.Contains(p.Src) {
			sender = unknown
		}
	}
	return model.ValueOf(c.Classes[sender.Class], p) != 0 && !cidrs.Contain(c.Except, p.Dst)
}

func TestAllTablesHoldTheSamePacketsBack(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		for _, n := range drawNodes(t) {
			tables, caught := n.tables(), steer.NewCaught()
			caught.Add(n.Node, cluster.Hairpin{}, steer.Responses{})
			blockedFrom, blockedTo := n.BlockedCIDRs()
			ofFamily := func(all []netip.Addr) *rapid.Generator[netip.Addr] {
				return rapid.SampledFrom(slices.DeleteFunc(slices.Clone(all), func(a netip.Addr) bool { return !n.Family.Has(a) }))
			}
			for range 40 {
				p := model.Packet{
					Src: ofFamily(drawnSenders).Draw(t, "source"), Dst: ofFamily(drawnTargets).Draw(t, "destination"),
					Protocol: uint8(cluster.TCP), Port: rapid.SampledFrom([]uint16{53, 443, 6443}).Draw(t, "port"), In: "cni0", Masqueraded: oneIn(t, 2, "masqueraded"),
				}
				if n.Inlets {
					p.In = steer.Inlet
				} else if oneIn(t, 4, "DNAT") {
					p.Dialled = ofFamily(addrsOf("10.20.0.5", "fd00:20::5")).Draw(t, "Service")
				}
				follow := func(table nf.Table) model.Verdict {
					return model.Follow(table, p, nf.PreroutingTranslated, nf.ForwardFilter, nf.BeforeQueue)
				}
				verdict := follow(n.main)
				for _, substitute := range tables[1:] {
					if (follow(substitute) == model.Passed) != (verdict == model.Passed) {
						t.Fatalf("%+v is %s, but %s by %s", p, verdict, follow(substitute), substitute.Name)
					}
				}
				// A packet into the pod pool is known to be for a partner only if it is masqueraded, and not by a Service.
				isForPartner := !cidrs.Contain(n.view.PodPool, p.Dst) || (p.Masqueraded && !p.Dialled.IsValid()) || n.Overlay
				if n.isCoveredAsWritten(p) && isForPartner && verdict == model.Passed {
					t.Fatalf("%+v leaks", p)
				}
				if n.isBystander(p) && (verdict != model.Passed || cidrs.Contain(blockedFrom, p.Src)) {
					t.Fatalf("%+v of a pod without a route is %s, and prohibit routes block %v", p, verdict, blockedFrom)
				}
				if verdict == model.Marked && !(cidrs.Contain(blockedFrom, p.Src) && cidrs.Contain(blockedTo, p.Dst)) {
					t.Fatalf("prohibit routes let %+v pass", p)
				}
				if n.Inlets && model.Follow(n.main, p, nf.PreroutingTranslated) != model.Passed && !isCaught(caught, p) {
					t.Fatalf("%+v is %s, but bypasses netfilter beside Cilium", p, verdict)
				}
			}
		}
	})
}
