package sourceroute

import (
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/vip"
)

// hostWith has its default route on eth0, and a second one on eth1. The flags are values of --vip.
func hostWith(t *testing.T, flags ...string) Host {
	h := Host{
		Interfaces: map[netip.Addr]string{}, ConfiguredRouters: map[netip.Addr]netip.Addr{}, Default: "eth0", OutInterface: func(netip.Addr) string { return "eth0" },
		Routers: map[string]netip.Addr{"eth0": netip.MustParseAddr("192.0.2.254"), "eth1": netip.MustParseAddr("198.51.100.254")},
		Subnets: map[string][]netip.Prefix{"eth0": {netip.MustParsePrefix("192.0.2.1/24")}, "eth1": {netip.MustParsePrefix("198.51.100.1/24")}},
	}
	h.NextHops = func(netip.Addr) []netip.Addr { return []netip.Addr{h.Routers["eth0"]} }
	for _, flag := range flags {
		v, err := vip.Parse(flag)
		if err != nil {
			t.Fatal(err)
		}
		h.Interfaces[v.Addr] = v.Outside()
		if v.Gateway.IsValid() {
			h.ConfiguredRouters[v.Addr] = v.Gateway
		}
	}
	return h
}

func routeTo(addr, cidr string, except ...netip.Prefix) cluster.PlannedRoute {
	return cluster.PlannedRoute{VIPs: []netip.Addr{netip.MustParseAddr(addr)}, Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix(cidr), Except: except}}}
}

func TestAVIPWhoseInterfaceIsMissingNeedsItsOwnTable(t *testing.T) {
	h := hostWith(t)
	h.PendingInterfaces = map[netip.Addr]string{netip.MustParseAddr("198.51.100.10"): "tenant"}
	if !NeedVIPTables(cluster.Plan{}, h, nil) {
		t.Error("the VIP's first packets would take the host's default route")
	}
}

func TestOnlyVIPsWithDifferentWaysNeedTheirOwnTables(t *testing.T) {
	plain := cluster.Plan{Routes: []cluster.PlannedRoute{routeTo("192.0.2.10", "0.0.0.0/0", netip.MustParsePrefix("10.0.0.0/8"))}}
	excepted := cluster.Plan{Routes: []cluster.PlannedRoute{plain.Routes[0], routeTo("192.0.2.10", "0.0.0.0/0")}}
	called := plain
	called.Peers = []netip.Addr{netip.MustParseAddr("10.0.0.1")}
	called.Callbacks = []cluster.PlannedCallback{{VIP: plain.Routes[0].VIP(), From: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}}}
	for i, c := range []struct {
		flags string
		plan  cluster.Plan
		want  bool
	}{
		{"192.0.2.10@eth0 192.0.2.11@eth0", called, false},
		{"192.0.2.10@eth0,gateway=192.0.2.254 192.0.2.11@eth0", called, false},
		{"192.0.2.10@eth0,gateway=192.0.2.200 192.0.2.11@eth0,gateway=192.0.2.200", plain, true},
		{"198.51.100.10@eth1 198.51.100.11@eth1", plain, false},
		{"192.0.2.10@eth0 198.18.0.1,routed", plain, false},
		{"192.0.2.10@eth1 198.18.0.1,routed", plain, true},
		{"192.0.2.10@eth0 192.0.2.11@eth0,gateway=192.0.2.200", plain, true},
		{"192.0.2.10@eth0 198.51.100.10@eth1", cluster.Plan{}, true},
		{"192.0.2.10@eth1", excepted, true},
		{"192.0.2.10@eth1", called, true},
	} {
		h := hostWith(t, strings.Fields(c.flags)...)
		shared, _ := Plan(c.plan, h)
		if got := NeedVIPTables(c.plan, h, shared); got != c.want {
			t.Errorf("case %d, %s: own tables: %t, want %t", i, c.flags, got, c.want)
		}
	}
}

func TestOnlyAVIPOnTheHostsOnlyWayOutCannotStray(t *testing.T) {
	for _, c := range []struct {
		flag    string
		routers int
		want    bool
	}{
		{"192.0.2.10@eth0", 1, false},
		{"192.0.2.10@eth0", 2, true},
		{"198.18.0.1,routed", 2, false},
		{"192.0.2.10@eth0,gateway=192.0.2.254", 1, true},
		{"192.0.2.10@eth0,gateway=192.0.2.254", 2, true},
		{"198.51.100.10@eth1", 1, true},
		{"198.51.100.10@eth1,gateway=198.51.100.254", 1, true},
	} {
		h := hostWith(t, c.flag)
		if c.routers == 1 {
			delete(h.Routers, "eth1")
		}
		if got := MayLeaveByWrongInterface(nil, h); got != c.want {
			t.Errorf("%s beside %d default routes: may stray: %t, want %t", c.flag, c.routers, got, c.want)
		}
	}
}

func TestTheHostsRouteToAPartnerCanGiveALoneVIPItsOwnTable(t *testing.T) {
	const first, second = "192.0.2.10@eth0,gateway=192.0.2.254", "198.51.100.10@eth1,gateway=198.51.100.254"
	for _, c := range []struct {
		flag, partner, leaves, via string
		differs                    bool
	}{
		{first, "203.0.113.9/32", "eth0", "192.0.2.254", false},
		{first, "192.0.2.9/32", "eth0", "", false},
		{first, "203.0.113.9/32", "eth0", "192.0.2.253", true},
		{first, "203.0.113.9/32", "eth1", "198.51.100.254", false},
		{second, "203.0.113.9/32", "eth0", "192.0.2.254", false},
		{second, "203.0.113.9/32", "eth1", "198.51.100.253", true},
		{"192.0.2.10@eth0", "203.0.113.9/32", "eth0", "192.0.2.253", false},
	} {
		h := hostWith(t, c.flag)
		delete(h.Routers, "eth1")
		via, _ := netip.ParseAddr(c.via)
		h.OutInterface = func(netip.Addr) string { return c.leaves }
		h.NextHops = func(netip.Addr) []netip.Addr { return []netip.Addr{via} }
		addr, _, _ := strings.Cut(c.flag, "@")
		plan := cluster.Plan{Routes: []cluster.PlannedRoute{routeTo(addr, c.partner)}}
		if differs := NeedVIPTables(plan, h, nil); differs != c.differs {
			t.Errorf("%+v: the tables differ: %t", c, differs)
		}
	}
}

func TestEachVIPUsesItsOwnRouter(t *testing.T) {
	netns.Test(t)
	for i, at := range []string{"192.0.2.1/24", "198.51.100.1/24"} {
		ip(t, fmt.Sprintf("link add eth%d up type veth peer name peer%[1]d", i))
		ip(t, fmt.Sprintf("link set peer%d up", i))
		ip(t, fmt.Sprintf("addr add %s dev eth%d", at, i))
	}
	ip(t, "route add default via 192.0.2.254")
	const shop, vpn, bank = "192.0.2.10", "192.0.2.11", "198.51.100.10"
	h := hostWith(t, shop+"@eth0", vpn+"@eth0,gateway=192.0.2.200", bank+"@eth1")
	plan := cluster.Plan{Routes: []cluster.PlannedRoute{routeTo(bank, "203.0.113.9/32"), routeTo(vpn, "0.0.0.0/0"), routeTo(shop, "0.0.0.0/0")}}
	cfg := tunnel.DefaultConfig()
	cfg.Marks.Given = map[netip.Addr]int{}
	own := map[netip.Addr]VIPTable{}
	var remotes []tunnel.Remote
	for addr := range h.Interfaces {
		routes, _ := PlanVIPTable(addr, plan, h)
		own[addr] = VIPTable{Routes: routes}
		remotes = append(remotes, tunnel.Remote{VIP: addr, Inside: addr})
	}
	vips, err := cfg.PolicyRoutes(remotes)
	shared, _ := Plan(plan, h)
	kernel := applier(t)
	if err := errors.Join(err, kernel.Apply(t.Context(), cfg.AgentPlan(netip.MustParseAddr("192.0.2.1"), vips)), // an agent on the same host
		kernel.ApplyRoutes(t.Context(), Routes(cfg, inet.IPv4, shared)), kernel.ApplyRoutes(t.Context(), VIPTableRoutes(cfg, inet.IPv4, vips, own)),
		exec.Command("sysctl", "-qw", "net.ipv4.ip_forward=1").Run()); err != nil {
		t.Fatal(err)
	}
	rules, err := vxlan.Rules()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ vip, to, want string }{
		{shop, "203.0.113.9", "via 192.0.2.254 dev eth0"},
		{shop, "198.51.100.7", "via 192.0.2.254 dev eth0"},
		{vpn, "203.0.113.9", "via 192.0.2.200 dev eth0"},
		{bank, "203.0.113.9", "via 198.51.100.254 dev eth1"},
		{bank, "203.0.113.200", "via 198.51.100.254 dev eth1"}, // a former destination
	} {
		mark := tunnel.OutwardMarks(rules)[netip.MustParseAddr(c.vip)]
		for _, packet := range []string{fmt.Sprint("from 10.244.1.10 iif sally0 mark ", mark), fmt.Sprint("mark ", mark|cfg.Marks.ErrorBit())} {
			if got := ip(t, "route get "+c.to+" "+packet); !strings.Contains(got, c.want) {
				t.Errorf("%s takes another VIP's way: want %s, got %s", c.vip, c.want, got)
			}
		}
		if got := ip(t, fmt.Sprint("route get ", c.to, " mark ", mark)); !strings.Contains(got, "dev sally0") {
			t.Errorf("the agent's ICMP errors miss the tunnel: %s", got)
		}
	}
}

func TestAVIPWithoutARouterUsesTheOnlyOneOfItsInterface(t *testing.T) {
	const bare = "198.18.2.10"
	plan := cluster.Plan{Routes: []cluster.PlannedRoute{routeTo(bare, "203.0.113.9/32")}}
	for flags, want := range map[string]string{
		"@eth2 198.18.2.11@eth2,gateway=198.18.2.254":                                       "198.18.2.254",
		"@eth2 198.18.2.11@eth2,gateway=198.18.2.254 198.18.2.12@eth2,gateway=198.18.2.253": "",
		"@eth2 198.18.3.11@eth3,gateway=198.18.3.254":                                       "",
		"@eth1 198.18.2.11@eth1,gateway=198.18.2.254":                                       "198.51.100.254",
	} {
		routes, strays := PlanVIPTable(netip.MustParseAddr(bare), plan, hostWith(t, strings.Fields(bare+flags)...))
		got := ""
		if len(strays) == 0 {
			got = routes[0].Via.String()
		}
		if got != want {
			t.Errorf("%s%s: the router is %q, want %q", bare, flags, got, want)
		}
	}
}

func TestPartnersThatNeedNoRouter(t *testing.T) {
	netns.Test(t)
	ip(t, "link add eth1 up type veth peer name vpn")
	ip(t, "link set vpn up")
	kernel := applier(t)
	for _, c := range []struct{ family, vip, subnet, router, partner string }{
		{"-4", "198.51.100.10", "198.51.100.0/24", "198.51.100.254", "198.51.100.48/30"},
		{"-6", "2001:db8:2::10", "2001:db8:2::/64", "2001:db8:2::fe", "2001:db8:2::/64"},
	} {
		family := inet.FamilyOf(netip.MustParseAddr(c.vip))
		ip(t, c.family+" route add default dev vpn metric 500")
		for iface, options := range map[string]string{"eth1": ",gateway=" + c.router, "vpn": ""} {
			h := hostWith(t, c.vip+"@"+iface+options)
			h.Subnets["eth1"] = []netip.Prefix{netip.MustParsePrefix(c.subnet)}
			routers, err := Routers(family)
			h.Routers = routers
			routes, strays := Plan(cluster.Plan{Routes: []cluster.PlannedRoute{routeTo(c.vip, c.partner)}}, h)
			if err := errors.Join(err, kernel.ApplyRoutes(t.Context(), Routes(tunnel.DefaultConfig(), family, routes))); err != nil {
				t.Fatal(err)
			}
			if got := ip(t, c.family+" route show table all proto 83"); !strings.Contains(got, c.partner+" dev "+iface) || len(strays) > 0 {
				t.Errorf("%s is not reached directly through %s: %s %v", c.partner, iface, got, strays)
			}
		}
	}
}

// Zeroconf gives an Ethernet interface such a route, and no host there answers for the partners.
func TestAnotherVIPsRouterOutranksADefaultRouteWithoutOne(t *testing.T) {
	const borrower = "198.51.100.11"
	h := hostWith(t, "198.51.100.10@eth1,gateway=198.51.100.200", borrower+"@eth1")
	h.Routers["eth1"] = netip.IPv4Unspecified()
	routes, _ := PlanVIPTable(netip.MustParseAddr(borrower), cluster.Plan{Routes: []cluster.PlannedRoute{routeTo(borrower, "203.0.113.9/32")}}, h)
	if routes[0].Via.String() != "198.51.100.200" {
		t.Errorf("ways %v", routes)
	}
}
