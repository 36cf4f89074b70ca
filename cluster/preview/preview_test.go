package preview

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
)

var (
	vipA, vipB, vip6 = netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.11"), netip.MustParseAddr("2001:db8::10")
	https            = []cluster.Port{{Protocol: cluster.TCP, First: 443, Last: 443}}
)

func to(cidr string) cluster.Destination {
	return cluster.Destination{CIDR: netip.MustParsePrefix(cidr)}
}

func withApp(app string) *cluster.Selector {
	return &cluster.Selector{MatchLabels: map[string]string{"app": app}}
}

// shop has a pod that a selector selects, one that an annotation selects, and one without a route.
func shop() cluster.Snapshot {
	s := cluster.Snapshot{
		Routes:     []cluster.Route{{Name: "pay", VIPs: []netip.Addr{vipA}, PodSelector: withApp("web"), Destinations: []cluster.Destination{to("203.0.113.0/24")}}},
		Namespaces: []cluster.Namespace{{Name: "shop"}},
		Nodes: []cluster.Node{{
			Name: "n1", Addrs: []netip.Addr{netip.MustParseAddr("10.0.0.1")}, PodCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.1.0/24")},
		}},
	}
	for i, app := range []string{"web", "cart", "other"} {
		s.Pods = append(s.Pods, cluster.Pod{
			Namespace: "shop", Name: app, Node: "n1", Labels: map[string]string{"app": app}, Addrs: []netip.Addr{netip.AddrFrom4([4]byte{10, 244, 1, byte(i + 1)})},
		})
	}
	s.Pods[1].Annotation, s.Pods[1].Annotated = "pay", true
	return s
}

func describe(r Result) string {
	var lines []string
	for _, g := range r.Pods {
		for _, c := range g.Changes {
			lines = append(lines, fmt.Sprint(strings.Join(g.Pods, ","), " ", c.Effect, " ", c.Destination()))
		}
	}
	for _, c := range r.Exclusive {
		lines = append(lines, "all lose "+c.Destination())
	}
	for _, p := range r.Problems {
		lines = append(lines, string(p.Reason))
	}
	return strings.ReplaceAll(strings.Join(lines, "; "), "shop/", "")
}

func TestWhatAnEditOfARouteDoes(t *testing.T) {
	for _, c := range []struct {
		edit    func(r *cluster.Route)
		want    string
		harmful bool
	}{
		{func(r *cluster.Route) { r.Audit = true }, "", false},
		{func(r *cluster.Route) { r.VIPs[0] = vipB }, "cart,web changes 203.0.113.0/24", true},
		{func(r *cluster.Route) { r.VIPs[0] = vipB.Next() }, "cart,web blocked 203.0.113.0/24; UnknownVIP", true},
		{func(r *cluster.Route) { r.PodSelector = withApp("other") }, "other gains 203.0.113.0/24; web loses 203.0.113.0/24", true},
		{func(r *cluster.Route) { r.Destinations[0].Ports = https }, "cart,web loses 203.0.113.0/24 except on 443/tcp", true},
		{func(r *cluster.Route) { r.Destinations[0] = to("203.0.113.64/26") },
			"cart,web loses 203.0.113.0/26; cart,web loses 203.0.113.128/25", true},
		{func(r *cluster.Route) { r.Exclusive = true }, "other blocked 203.0.113.0/24; all lose 203.0.113.0/24", true},
		{func(r *cluster.Route) { r.Name = "renamed" }, "cart blocked 0.0.0.0-203.0.112.255; cart blocked 203.0.113.0/24; " +
			"cart blocked 203.0.114.0-255.255.255.255; UnknownRoute", true},
		{func(r *cluster.Route) {
			r.Destinations = append(r.Destinations, cluster.Destination{Host: "**.pay.example", Ports: https}, cluster.Destination{Host: "bank.example"})
		}, "cart,web gains bank.example (198.51.100.7); cart,web gains **.pay.example on 443/tcp", false},
		{func(r *cluster.Route) {
			r.Destinations = []cluster.Destination{to("128.0.0.0/1"), {Host: "new.example"}}
		},
			"cart,web gains 128.0.0.0-203.0.112.255; cart,web gains 203.0.114.0-255.255.255.255; cart,web gains new.example", false},
	} {
		after := shop()
		after.Names = cluster.Names{vipA: {"bank.example": {netip.MustParseAddr("198.51.100.7")}}}
		c.edit(&after.Routes[0])
		if r := Compare(shop(), after, []netip.Addr{vipA, vipB}); describe(r) != c.want || r.Harmful() != c.harmful {
			t.Errorf("the preview is %q, harmful: %t\nwant           %q", describe(r), r.Harmful(), c.want)
		}
	}
}

func drawRoutes(t *rapid.T) (routes []cluster.Route) {
	ports := [][]cluster.Port{nil, https, {{Protocol: cluster.UDP, First: 0, Last: 65535}}, {{Protocol: cluster.TCP, First: 80, Last: 443}}}
	cidrs := []string{"0.0.0.0/0", "203.0.113.0/24", "203.0.113.8/29", "203.0.113.9/32", "198.51.100.0/24", "2001:db8:1::/48"}
	for _, name := range []string{"pay", "kyc", "all"} {
		r := cluster.Route{
			Name: name, RouteOptions: cluster.RouteOptions{Exclusive: rapid.IntRange(0, 3).Draw(t, "exclusive") == 0},
			VIPs:        rapid.SampledFrom([][]netip.Addr{{vipA}, {vipB}, {vipA, vipB}, {vipA, vip6}}).Draw(t, "vips"),
			PodSelector: rapid.SampledFrom([]*cluster.Selector{nil, {}, withApp("web")}).Draw(t, "selector"),
		}
		for range rapid.IntRange(0, 2).Draw(t, "destinations") {
			d := to(rapid.SampledFrom(cidrs).Draw(t, "cidr"))
			if d.Ports = rapid.SampledFrom(ports).Draw(t, "ports"); d.CIDR.Bits() <= 24 && rapid.Bool().Draw(t, "except") {
				d.Except = []netip.Prefix{netip.MustParsePrefix("203.0.113.8/30")}
			}
			r.Destinations = append(r.Destinations, d)
		}
		if r.Destinations != nil {
			routes = append(routes, r)
		}
	}
	return routes
}

// traced returns what `sallyport trace` says of a packet, and otherwise what the node's holds do.
func traced(s cluster.Snapshot, pod cluster.Pod, p cluster.Packet) string {
	if e := cluster.Explain(s, pod.Namespace, pod.Name, p); e.VIP.IsValid() {
		return e.VIP.String()
	} else if e.Route != "" {
		return "blocked"
	}
	plan, problems := cluster.Build(s, nil)
	node := cluster.NodeView{Snapshot: s, Family: inet.FamilyOf(p.Dst), Plan: plan.Of(inet.FamilyOf(p.Dst)), PlanProblems: problems}
	node.PodRanges.Known = cluster.SortedAddrs(cluster.AddrsOf(s.Pods))
	for _, h := range node.Holds() {
		held := slices.ContainsFunc(h.From.Pods, func(a netip.Addr) bool { return slices.Contains(pod.Addrs, a) })
		for _, target := range h.To.DefaultTargets {
			d := cluster.Destination{CIDR: target.CIDR, Except: target.Except}
			for _, port := range target.Ports {
				d.Ports = append(d.Ports, cluster.Port{Protocol: cluster.Protocol(port.Protocol), First: port.Ports.First, Last: port.Ports.Last})
			}
			if held && d.Matches(p.Dst, p.Protocol, p.Port) {
				return "blocked"
			}
		}
	}
	return "invalid IP"
}

func TestThePreviewAgreesWithTraceAndTheHolds(t *testing.T) {
	short := func(o Outcome) string {
		return map[bool]string{false: o.VIP.String(), true: "blocked"}[o.Blocked != ""]
	}
	rapid.Check(t, func(t *rapid.T) {
		before, after := shop(), shop()
		for i := range before.Pods {
			before.Pods[i].Addrs = append(before.Pods[i].Addrs, netip.MustParseAddr(fmt.Sprint("fd00::", i+1)))
		}
		before.Routes, after.Routes, after.Pods = drawRoutes(t), drawRoutes(t), before.Pods
		result := Compare(before, after, nil)
		for range 20 {
			pod := rapid.SampledFrom(before.Pods).Draw(t, "pod")
			p := cluster.Packet{
				Dst: netip.MustParseAddr(rapid.SampledFrom([]string{
					"203.0.113.9", "203.0.113.12", "203.0.113.255", "198.51.100.0", "8.8.8.8", "2001:db8:1::1", "2600::1",
				}).Draw(t, "to")),
				Protocol: rapid.SampledFrom([]cluster.Protocol{cluster.TCP, cluster.UDP, 47}).Draw(t, "protocol"),
				Port:     rapid.SampledFrom([]uint16{0, 80, 443, 444}).Draw(t, "port"),
			}
			var got, want []string
			for _, g := range result.Pods {
				for _, c := range g.Changes {
					if slices.Contains(g.Pods, nameOf(&pod)) && c.Covers(p) {
						got = append(got, short(c.Before), short(c.After))
					}
				}
			}
			if a, b := traced(before, pod, p), traced(after, pod, p); a != b {
				want = []string{a, b}
			}
			if !slices.Equal(got, want) {
				t.Fatalf("%s to %s: the preview has %q, want %q", pod.Name, p, got, want)
			}
		}
	})
}

func TestManifestsEditTheLiveObjects(t *testing.T) {
	live := Live{
		Snapshot: shop(), Workloads: map[string][]string{"shop/cart": {"ReplicaSet/cart-1", "Deployment/cart"}},
	}
	live.Namespaces[0].Labels = map[string]string{"team": "a", "by": "hand"}
	live.Routes[0].NamespaceSelector.MatchLabels = map[string]string{"by": "hand"}
	live.Routes[0].Created = time.Unix(1, 0)
	live.Routes = append(live.Routes, cluster.Route{
		Name: "team", Created: time.Unix(2, 0), VIPs: []netip.Addr{vipB}, Destinations: []cluster.Destination{to("203.0.113.0/24")},
		NamespaceSelector: cluster.Selector{MatchLabels: map[string]string{"team": "a"}}, PodSelector: &cluster.Selector{},
	})
	pods := func(name, app string) cluster.Snapshot {
		return cluster.Snapshot{Pods: []cluster.Pod{{Namespace: "shop", Name: name, Labels: map[string]string{"app": app}}}}
	}
	for name, c := range map[string]struct {
		applied, deleted cluster.Snapshot
		want             string
	}{
		"a route keeps its age":    {applied: cluster.Snapshot{Routes: shop().Routes}},
		"a recreated one does not": {cluster.Snapshot{Routes: shop().Routes}, cluster.Snapshot{Routes: shop().Routes}, "cart,web changes 203.0.113.0/24; Overlap"},
		"a workload's annotation":  {applied: pods("Deployment/cart/a.yaml:1", "cart"), want: "cart changes 203.0.113.0/24"},
		"a new workload":           {applied: pods("CronJob/report/a.yaml:1", "x"), want: "CronJob/report gains 203.0.113.0/24"},
		"a workload and its route": {deleted: cluster.Snapshot{Routes: shop().Routes, Pods: pods("Deployment/cart/a.yaml:1", "").Pods}, want: "web changes 203.0.113.0/24"},
	} {
		after, err := live.Edit(c.applied, c.deleted)
		if got := describe(Compare(live.Snapshot, after, nil)); got != c.want || err != nil {
			t.Errorf("%s: the preview is %q, want %q: %v", name, got, c.want, err)
		}
	}
	if _, err := live.Edit(cluster.Snapshot{}, cluster.Snapshot{Routes: []cluster.Route{{Name: "typo"}}}); err == nil {
		t.Error("the deletion of a route that does not exist is no error")
	}
}
