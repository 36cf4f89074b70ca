package cluster

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/internal/inet"
)

// A node and a pod with both families, and a route with an IPv4 VIP: what makes IPv4 rules
// sees nothing else.
func TestAPlanOfOneFamily(t *testing.T) {
	addrs := func(texts ...string) (out []netip.Addr) {
		for _, s := range texts {
			out = append(out, netip.MustParseAddr(s))
		}
		return out
	}
	everywhere := []Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}}
	six := []Destination{{CIDR: netip.MustParsePrefix("2001:db8:5::/48")}}
	view := Snapshot{
		Routes: []Route{
			{Name: "four", VIPs: addrs("192.0.2.10"), Destinations: everywhere},
			{Name: "six", VIPs: addrs("2001:db8:2::10"), Destinations: six},
		},
		Pods: []Pod{
			{Namespace: "a", Name: "p", Node: "n1", Annotated: true, Annotation: "four,six", Addrs: addrs("2001:db8:244::1", "10.244.1.1")},
			{Namespace: "a", Name: "q", Node: "n1", Addrs: addrs("2001:db8:244::2", "10.244.1.2")},
		},
		Namespaces: []Namespace{{Name: "a"}},
		Nodes:      []Node{{Name: "n1", Addrs: addrs("2001:db8:2::1", "192.0.2.1")}},
	}
	plan, found := Build(view, nil)
	if len(found) > 0 {
		t.Errorf("problems %v", found)
	}
	for _, c := range []struct {
		family                    inet.Family
		pods, members, vips, ends string
		destinations              [2]int
	}{
		{inet.IPv4, "[10.244.1.1 [0]]", "[{10.244.1.1 192.0.2.1} {10.244.1.2 192.0.2.1}]", "[192.0.2.10]", "[192.0.2.1]", [2]int{1, 0}},
		{inet.IPv6, "[2001:db8:244::1 [1]]", "[{2001:db8:244::1 2001:db8:2::1} {2001:db8:244::2 2001:db8:2::1}]", "[2001:db8:2::10]", "[2001:db8:2::1]", [2]int{0, 1}},
	} {
		part := plan.Of(c.family)
		var pods []string
		for _, p := range part.Pods {
			pods = append(pods, fmt.Sprint(p.Addr, " ", p.Routes))
		}
		if got := fmt.Sprint(pods); got != c.pods {
			t.Errorf("%s: pods %s, want %s", c.family, got, c.pods)
		}
		if got := fmt.Sprint(part.Members); got != c.members {
			t.Errorf("%s: members %s, want %s", c.family, got, c.members)
		}
		if fmt.Sprint(part.VIPs) != c.vips || fmt.Sprint(part.Peers) != c.ends {
			t.Errorf("%s: VIPs %s and peers %s, want %s and %s", c.family, part.VIPs, part.Peers, c.vips, c.ends)
		}
		if got := [2]int{len(part.Routes[0].Destinations), len(part.Routes[1].Destinations)}; got != c.destinations {
			t.Errorf("%s: destinations %d, want %d", c.family, got, c.destinations)
		}
	}
}

// A route with a VIP of each family, and one whose IPv6 destination has none: that one is
// shut, and each family's rules see their own VIP.
func TestARouteOfTwoFamilies(t *testing.T) {
	view := Snapshot{
		Routes: []Route{
			{Name: "dual", VIPs: []netip.Addr{addr("192.0.2.10"), addr("2001:db8:2::10")}, Destinations: []Destination{{CIDR: cidr("203.0.113.0/24")}, {CIDR: cidr("2001:db8:5::/48")}}},
			{Name: "four", VIPs: []netip.Addr{addr("192.0.2.11")}, Destinations: []Destination{{CIDR: cidr("198.51.100.0/24")}, {CIDR: cidr("2001:db8:6::/48")}}},
		},
		Pods:       []Pod{{Namespace: "a", Name: "p", Node: "n1", Annotated: true, Annotation: "dual,four", Addrs: []netip.Addr{addr("10.244.1.1"), addr("2001:db8:244::1")}}},
		Namespaces: []Namespace{{Name: "a"}},
		Nodes:      []Node{{Name: "n1", Addrs: []netip.Addr{addr("192.0.2.1"), addr("2001:db8:2::1")}}},
	}
	plan, found := Build(view, []netip.Addr{addr("192.0.2.10"), addr("192.0.2.11")})
	wantProblems(t, found, "EgressRoute dual: spec.vips: no gateway holds 2001:db8:2::10")
	if plan.Routes[0].Pods != 1 || plan.Routes[1].Pods != 1 {
		t.Errorf("pods %d and %d: one pod with two addresses counts once", plan.Routes[0].Pods, plan.Routes[1].Pods)
	}
	for _, c := range []struct{ dst, route, vip string }{
		{"203.0.113.1", "dual", "192.0.2.10"},
		{"2001:db8:5::1", "dual", "2001:db8:2::10"},
		{"198.51.100.1", "four", "192.0.2.11"},
		{"2001:db8:6::1", "four", "invalid IP"},
		{"2001:db8:7::1", "", ""},
	} {
		dst := addr(c.dst)
		part := plan.Of(inet.FamilyOf(dst))
		if len(part.Pods) != 1 || part.Pods[0].Addr.Is6() != dst.Is6() {
			t.Fatalf("pods %v for %s", part.Pods, dst)
		}
		r, _ := part.RouteOf(part.Pods[0], Packet{Dst: dst, Protocol: TCP, Port: 443})
		if vip := r.VIP().String(); r.Name != c.route || r.Name != "" && vip != c.vip {
			t.Errorf("%s is taken by %q as %s, want %q as %s", dst, r.Name, vip, c.route, c.vip)
		}
	}
	wantProblems(t, Notes(view), "EgressRoute four: spec.destinations: blocked for the route's pods, because the route has no IPv6 VIP: 2001:db8:6::/48")
	view.Routes[1].Destinations = view.Routes[1].Destinations[:1]
	wantProblems(t, Notes(view), "EgressRoute four: spec.destinations: only IPv4 CIDRs, but the cluster's pods also have IPv6")
	view.Pods[0].Addrs = view.Pods[0].Addrs[:1]
	wantProblems(t, Notes(view))
	if view.Routes = view.Routes[1:]; plan.UsesFamily(inet.IPv6) != true {
		t.Error("the plan has IPv6")
	}
	if plan, _ = Build(view, nil); plan.UsesFamily(inet.IPv6) {
		t.Error("IPv6 is made though no route has any")
	}
}
