package sourceroute

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

func TestPlanOfEverythingInIPv6(t *testing.T) {
	vip, all := netip.MustParseAddr("2001:db8:2::10"), netip.MustParsePrefix("::/0")
	h := Host{
		Interfaces:   map[netip.Addr]string{vip: "eth1"},
		Routers:      map[string]netip.Addr{"eth0": netip.MustParseAddr("fe80::1")},
		OutInterface: func(to netip.Addr) string { return map[bool]string{true: "lo", false: "eth0"}[to.IsLoopback()] },
	}
	routes := []cluster.PlannedRoute{{Name: "all", VIPs: []netip.Addr{vip}, Destinations: []cluster.Destination{{CIDR: all}}}}
	if _, strays := Plan(cluster.Plan{Routes: routes}, h); len(strays) != 1 || strays[0].OutInterface != "eth0" {
		t.Errorf("strays %v, want one by eth0", strays)
	}
	h.Routers["eth1"] = netip.MustParseAddr("fe80::2")
	if routes, _ := Plan(cluster.Plan{Routes: routes}, h); !slices.Equal(routes, []Route{{all, "eth1", h.Routers["eth1"]}}) {
		t.Errorf("ways %v", routes)
	}
}

func TestPlan(t *testing.T) {
	addr, prefix := netip.MustParseAddr, netip.MustParsePrefix
	route := func(name, vip string, dst ...cluster.Destination) cluster.PlannedRoute {
		return cluster.PlannedRoute{Name: name, VIPs: []netip.Addr{addr(vip)}, Destinations: dst}
	}
	h := Host{
		Interfaces: map[netip.Addr]string{addr("192.0.2.10"): "eth0", addr("198.51.100.10"): "eth1", addr("10.9.0.10"): "eth2"},
		Routers:    map[string]netip.Addr{"eth0": addr("192.0.2.254"), "eth1": addr("198.51.100.254")},
		Subnets:    map[string][]netip.Prefix{"eth1": {prefix("198.51.100.1/24")}},
		OutInterface: func(to netip.Addr) string {
			if to == addr("203.0.113.65") {
				return "eth1" // the host has a route of its own
			}
			return "eth0"
		},
	}
	all := cluster.Destination{CIDR: prefix("0.0.0.0/0"), Except: []netip.Prefix{prefix("10.244.0.0/16")}}
	routes, strays := Plan(cluster.Plan{Routes: []cluster.PlannedRoute{
		route("default", "192.0.2.10", cluster.Destination{CIDR: prefix("203.0.113.0/24")}),
		route("led", "198.51.100.10", cluster.Destination{CIDR: prefix("203.0.113.64/26")}),
		route("partners", "198.51.100.10", cluster.Destination{CIDR: prefix("203.0.113.5/32")}, all),
		route("late", "192.0.2.10", cluster.Destination{CIDR: prefix("203.0.113.5/32")}),
		route("no router", "10.9.0.10", cluster.Destination{CIDR: prefix("203.0.113.9/32")}),
		route("elsewhere", "192.0.2.99", cluster.Destination{CIDR: prefix("203.0.113.9/32")}),
	}}, h)
	want := []Route{
		{Dst: prefix("203.0.113.0/24")}, {Dst: prefix("203.0.113.64/26")},
		{prefix("203.0.113.5/32"), "eth1", addr("198.51.100.254")}, {prefix("0.0.0.0/0"), "eth1", addr("198.51.100.254")},
		{prefix("198.51.100.0/24"), "eth1", netip.Addr{}}, {Dst: prefix("203.0.113.9/32")}, {Dst: prefix("10.244.0.0/16")},
	}
	if !slices.Equal(routes, want) {
		t.Errorf("ways %v\nwant %v", routes, want)
	}
	lost := []Stray{
		{"late", addr("192.0.2.10"), "eth0", prefix("203.0.113.5/32"), "eth1", false, false},
		{"no router", addr("10.9.0.10"), "eth2", prefix("203.0.113.9/32"), "eth0", false, false},
	}
	if !slices.Equal(strays, lost) {
		t.Errorf("strays %v\nwant %v", strays, lost)
	}
	if routes, _ := Plan(cluster.Plan{Routes: []cluster.PlannedRoute{route("default", "192.0.2.10", all)}}, h); len(routes) > 0 {
		t.Errorf("%v, where the host's own routes lead right", routes)
	}
	// Who may call is answered by the VIP's interface, too. A range with pods is the host's to route.
	ours := route("ours", "198.51.100.10", cluster.Destination{CIDR: prefix("203.0.113.7/32")})
	ours.ID = 7
	call := cluster.PlannedCallback{VIP: ours.VIP(), Route: 7, From: []netip.Prefix{prefix("10.0.0.0/8"), prefix("203.0.113.7/32"), prefix("203.0.113.8/32")}}
	got, _ := Plan(cluster.Plan{
		Routes: []cluster.PlannedRoute{ours}, Callbacks: []cluster.PlannedCallback{call, call}, Members: []cluster.Member{{Addr: addr("10.244.1.10")}},
	}, h)
	if want := []Route{{prefix("203.0.113.7/32"), "eth1", addr("198.51.100.254")}, {prefix("203.0.113.8/32"), "eth1", addr("198.51.100.254")}}; !slices.Equal(got, want) {
		t.Errorf("with a caller ways %v, want %v", got, want)
	}
	// Where another destination is reached it may be meant: a wide range has parts that are nowhere.
	h.OutInterface = func(to netip.Addr) string { return map[bool]string{true: "eth0"}[to == addr("203.0.113.5")] }
	wide := cluster.Destination{CIDR: prefix("172.16.0.0/12")}
	narrow := cluster.Destination{CIDR: prefix("198.18.0.0/24")}
	h.HasRouteWithin = func(p netip.Prefix) bool { return p == wide.CIDR }
	one, two := cluster.Destination{CIDR: prefix("203.0.113.5/32")}, cluster.Destination{CIDR: prefix("203.0.113.9/32")}
	if _, strays := Plan(cluster.Plan{Routes: []cluster.PlannedRoute{route("reached", "192.0.2.10", one, two, wide, narrow), route("lost", "192.0.2.10", two)}}, h); !slices.Equal(strays,
		[]Stray{
			{Route: "reached", VIP: addr("192.0.2.10"), Interface: "eth0", Dst: two.CIDR},
			{Route: "reached", VIP: addr("192.0.2.10"), Interface: "eth0", Dst: wide.CIDR, PartlyRoutable: true},
			{Route: "reached", VIP: addr("192.0.2.10"), Interface: "eth0", Dst: narrow.CIDR},
			{Route: "lost", VIP: addr("192.0.2.10"), Interface: "eth0", Dst: two.CIDR, NoneRoutable: true},
		}) {
		t.Errorf("strays %v, want each destination without a route, and only the wide one partly", strays)
	}
	h.HasRouteWithin = func(netip.Prefix) bool { return true }
	everywhere := route("all", "192.0.2.10", cluster.Destination{CIDR: prefix("0.0.0.0/0")})
	if _, strays := Plan(cluster.Plan{Routes: []cluster.PlannedRoute{everywhere}}, h); len(strays) != 1 || strays[0].NoneRoutable {
		t.Errorf("strays %v, want one that is not total, because some partners have a route", strays)
	}
	// What a VIP is given comes before the host's own routes, on the same interface, too.
	h.ConfiguredRouters = map[netip.Addr]netip.Addr{addr("10.9.0.10"): addr("10.9.0.1"), addr("192.0.2.10"): addr("192.0.2.253")}
	given, strays := Plan(cluster.Plan{Routes: []cluster.PlannedRoute{
		route("no router", "10.9.0.10", cluster.Destination{CIDR: prefix("203.0.113.9/32")}),
		route("default", "192.0.2.10", cluster.Destination{CIDR: prefix("203.0.113.0/24")}),
	}}, h)
	if want := []Route{{prefix("203.0.113.9/32"), "eth2", addr("10.9.0.1")}, {prefix("203.0.113.0/24"), "eth0", addr("192.0.2.253")}}; !slices.Equal(given, want) || len(strays) > 0 {
		t.Errorf("ways %v, strays %v\nwant %v", given, strays, want)
	}
	for dst, iface := range map[string]string{"203.0.113.5": "eth1", "203.0.113.6": "", "8.8.8.8": "eth1", "10.244.1.1": "", "198.51.100.7": "eth1"} {
		if got := To(routes, addr(dst)); got != iface {
			t.Errorf("to %s by %q, want %q", dst, got, iface)
		}
	}
}

func TestAPartOfACIDRWithoutARouteIsNoStray(t *testing.T) {
	vip, blackhole := netip.MustParseAddr("192.0.2.10"), netip.MustParsePrefix("203.0.113.0/29")
	h := Host{Interfaces: map[netip.Addr]string{vip: "eth0"}, OutInterface: func(to netip.Addr) string {
		if blackhole.Contains(to) {
			return ""
		}
		return "eth0"
	}}
	route := cluster.PlannedRoute{VIPs: []netip.Addr{vip}, Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}}}
	if _, strays := Plan(cluster.Plan{Routes: []cluster.PlannedRoute{route}}, h); len(strays) > 0 {
		t.Errorf("strays %v", strays)
	}
}

func TestARoutedVIPWithoutAnUplinkNeedsRoutesToo(t *testing.T) {
	vip := netip.MustParseAddr("198.51.100.10")
	reached := netip.MustParsePrefix("203.0.113.5/32")
	lost := netip.MustParsePrefix("203.0.113.9/32")
	routes, strays := Plan(
		cluster.Plan{Routes: []cluster.PlannedRoute{{Name: "r", VIPs: []netip.Addr{vip}, Destinations: []cluster.Destination{{CIDR: reached}, {CIDR: lost}}}}},
		Host{Interfaces: map[netip.Addr]string{vip: ""}, OutInterface: func(to netip.Addr) string { return map[bool]string{true: "eth0"}[reached.Contains(to)] }})
	if want := []Stray{{Route: "r", VIP: vip, Dst: lost}}; len(routes) > 0 || !slices.Equal(strays, want) {
		t.Errorf("ways %v and strays %v, want only the strays %v", routes, strays, want)
	}
}
