package cluster

import (
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/internal/inet"
)

func TestARouteToEverythingImpliesTheOtherFamily(t *testing.T) {
	four, six := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("2001:db8:2::10")
	to := func(cidr string, except ...string) Destination {
		return Destination{CIDR: netip.MustParsePrefix(cidr), Except: ranges(except...)}
	}
	route := func(name string, vip netip.Addr, destinations ...Destination) Route {
		return Route{Name: name, VIPs: []netip.Addr{vip}, PodSelector: &Selector{}, Destinations: destinations}
	}
	ssh := to("0.0.0.0/0")
	ssh.Ports = []Port{{TCP, 22, 22}}
	for _, c := range []struct {
		name   string
		routes []Route
		want   map[string]string // the route of each destination
	}{
		{"IPv4", []Route{route("a", four, to("0.0.0.0/0", "198.51.100.0/24"))}, map[string]string{
			"2001:db8:5::9": "a", "64:ff9b::203.0.113.9": "a", "64:ff9b::198.51.100.9": "", "fd00::9": "",
			"2001:db8:244::2": "", "2001:db8:2::1": "", "2001:db8:6::443": "", // a pod, a node and the API server
		}},
		{"IPv6", []Route{route("a", six, to("::/0"))}, map[string]string{"203.0.113.9": "a", "10.9.9.9": "", "192.0.2.1": ""}},
		{"ports", []Route{route("a", four, ssh)}, map[string]string{"2001:db8:5::9": ""}},
		{"a hostname", []Route{route("a", four, Destination{Host: "pay.example"}, to("0.0.0.0/0"))}, map[string]string{"2001:db8:5::9": "a"}},
		{"a narrow route", []Route{route("a", four, to("203.0.113.0/24"))}, map[string]string{"2001:db8:5::9": ""}},
		{"a listed CIDR", []Route{route("a", four, to("0.0.0.0/0"), to("2001:db8:7::/48"))}, map[string]string{"2001:db8:5::9": ""}},
		{"a private CIDR", []Route{route("a", four, to("0.0.0.0/0"), to("fd00:1::/64"))}, map[string]string{"2001:db8:5::9": "a"}},
		{"a route for each family", []Route{route("a", four, to("0.0.0.0/0")), route("b", six, to("::/0"))},
			map[string]string{"2001:db8:5::9": "b", "64:ff9b::203.0.113.9": "b", "203.0.113.9": "a"}},
		{"the same in the other order", []Route{route("b", four, to("0.0.0.0/0")), route("a", six, to("::/0"))},
			map[string]string{"2001:db8:5::9": "a", "203.0.113.9": "b"}},
	} {
		view := Snapshot{
			Routes: c.routes, Namespaces: []Namespace{{Name: "shop"}}, APIServers: []netip.AddrPort{netip.MustParseAddrPort("[2001:db8:6::443]:443")},
			Pods: []Pod{{Namespace: "shop", Name: "p", Node: "n1", Addrs: []netip.Addr{netip.MustParseAddr("10.244.1.1"), netip.MustParseAddr("2001:db8:244::1")}}},
			Nodes: []Node{{
				Name: "n1", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8:2::1")},
				PodCIDRs: ranges("10.244.1.0/24", "2001:db8:244::/64"),
			}},
		}
		for dst, want := range c.want {
			e := Explain(view, "shop", "p", Packet{Dst: netip.MustParseAddr(dst), Protocol: TCP, Port: 443})
			if e.Route != want {
				t.Errorf("%s: %s takes the route %q, want %q", c.name, dst, e.Route, want)
			}
			for _, verdict := range e.Candidates {
				if verdict.Route == want && verdict.WhyNoMatch != "" {
					t.Errorf("%s: the verdict on %s is %q", c.name, dst, verdict.WhyNoMatch)
				}
			}
		}
	}
}

func TestAnExclusiveRouteKeepsNobodyOutOfImpliedDestinations(t *testing.T) {
	plan, _ := Build(Snapshot{Routes: []Route{{
		Name: "a", VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, RouteOptions: RouteOptions{Exclusive: true}, Destinations: []Destination{{CIDR: netip.MustParsePrefix("0.0.0.0/0")}},
	}}}, nil)
	if held, kept := plan.Of(inet.IPv6).Routes[0].Destinations, exclusiveDestinations(plan.Of(inet.IPv6)).DefaultTargets; len(held) == 0 || len(kept) > 0 {
		t.Errorf("unknown pods are held for %v, and other pods are kept out of %v", held, kept)
	}
}
