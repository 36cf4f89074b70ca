package nexthop

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.uber.org/goleak"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var (
	vip4 = vip.VIP{Addr: netip.MustParseAddr("192.0.2.10"), Interface: "eth0"}
	vip6 = vip.VIP{Addr: netip.MustParseAddr("2001:db8:2::10"), Interface: "eth0"}
)

// bench is a gateway and a router on one segment. The test runs the ticks, as fast as it polls.
type bench struct {
	*Watch
	t               *testing.T
	gateway, router *ethernet.Station
	answers         *layer2.AnswerListener
}

func newBench(t *testing.T, v vip.VIP, cidrs, setUp string, edits ...func(*cluster.Plan)) *bench {
	s := ethernet.New(t, "gw", "router")
	b := &bench{t: t, gateway: s["gw"], router: s["router"]}
	b.router.Sh(t, `set -e; for a in 192.0.2.3/24 172.31.1.1/32 10.0.0.2/24; do ip addr add $a dev eth0; done; ip addr add fe80::2/64 dev eth0 nodad
		sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.eth0.rp_filter=0 net.ipv4.conf.eth0.drop_gratuitous_arp=1`)
	b.gateway.Sh(t, `set -e; ip link add tunnel up type veth peer name far; ip link set far up; ip addr add 10.9.9.9/32 dev tunnel
		sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.tunnel.rp_filter=0
		`+setUp)
	h, err := layer2.OpenAt(b.gateway.Handle)
	ethernet.Must(t, err)
	t.Cleanup(func() { _ = h.Close() })
	var destinations []cluster.Destination
	for _, cidr := range strings.Fields(cidrs) {
		destinations = append(destinations, cluster.Destination{CIDR: netip.MustParsePrefix(cidr)})
	}
	plan := cluster.Plan{
		Routes: []cluster.PlannedRoute{{VIPs: []netip.Addr{v.Addr}, Destinations: destinations}},
		Pods:   []cluster.PlannedPod{{Addr: netip.MustParseAddr("10.244.1.1"), Routes: []int{0}}, {Addr: netip.MustParseAddr("2001:db8:244::1"), Routes: []int{0}}},
		Peers:  []netip.Addr{netip.MustParseAddr("10.0.0.7"), netip.MustParseAddr("10.1.0.7")},
	}
	for _, edit := range edits {
		edit(&plan)
	}
	b.Watch = New(Config{
		Host: h, Tunnel: "tunnel", VIPs: func() []vip.VIP { return []vip.VIP{v} }, Plan: func() cluster.Plan { return plan },
		Leased: func(netip.Addr) bool { return true }, Changed: func() {}, Log: slog.New(slog.DiscardHandler),
	})
	b.searchLoop.Debounce = 0
	b.answers, err = h.ListenAnswers()
	ethernet.Must(t, err)
	t.Cleanup(b.answers.Close)
	t.Cleanup(b.closingSamplers.Wait)
	t.Cleanup(func() { b.watchTraffic(nil) })
	ctx, cancel := context.WithCancel(t.Context())
	var searching sync.WaitGroup
	searching.Go(func() { _ = b.Search(ctx) })
	t.Cleanup(searching.Wait)
	t.Cleanup(cancel)
	await.True(t, "the first search has ended", func() bool { return b.found.Load() != nil })
	b.tick(b.answers)
	return b
}

func (b *bench) claim(v vip.VIP) {
	interfaceAddrs, err := b.cfg.Host.InterfaceAddrs(v)
	ethernet.Must(b.t, err)
	for _, e := range interfaceAddrs {
		ethernet.Must(b.t, b.cfg.Host.Add(e))
	}
	b.Claim(v)
}

// drop makes the switch drop the gateway's frames that match, and no others.
func (b *bench) drop(match string) {
	b.gateway.Bridge.Sh(b.t, "nft 'flush ruleset; table bridge t { chain f { type filter hook forward priority 0; iifname ugw "+match+" drop; }; }'")
}

func (b *bench) heal() { b.gateway.Bridge.Sh(b.t, "nft flush ruleset") }

// reports ticks until the problems name exactly these next hops, and contain the text.
func (b *bench) reports(hops, text string) {
	b.t.Helper()
	await.Until(b.t, func() error {
		var got []string
		problems := b.tick(b.answers)
		for _, p := range problems {
			if rest, is := strings.CutPrefix(p.Message, "the next hop "); is && strings.Contains(rest, text) {
				got = append(got, strings.Fields(rest)[0])
			}
		}
		slices.Sort(got)
		if strings.Join(got, " ") != hops || (hops == "" && len(problems) > 0) {
			return fmt.Errorf("the problems are %v, want those of the next hops %q", problems, hops)
		}
		return nil
	})
}

func (b *bench) routerLearns(addr netip.Addr) {
	b.t.Helper()
	await.True(b.t, "the router learns "+addr.String(), func() bool {
		return strings.Contains(b.router.Sh(b.t, "ip neigh show "+addr.String()), "lladdr")
	})
}

func TestEveryKindOfNextHopIsAsked(t *testing.T) {
	const partner4, partner6 = "203.0.113.0/24", "2001:db8:5::/64"
	with := func(change func(*vip.VIP)) vip.VIP {
		v := vip4
		change(&v)
		return v
	}
	for _, c := range []struct {
		name               string
		vip                vip.VIP
		destination, setUp string
		hops               string
		learns             bool // the router learns the VIP from the claim
	}{
		{"default route", vip4, "0.0.0.0/0", "ip route add default via 192.0.2.2", "192.0.2.2", true},
		{"route to the partner", vip4, partner4, "ip route add default via 192.0.2.2; ip route add 203.0.113.0/24 via 192.0.2.3", "192.0.2.3", true},
		{"multipath", vip4, partner4, "ip route add default nexthop via 192.0.2.2 nexthop via 192.0.2.3", "192.0.2.2 192.0.2.3", true},
		{"nexthop group", vip4, partner4, `sysctl -qw net.ipv4.nexthop_compat_mode=0; ip nexthop add id 1 via 192.0.2.2 dev eth0
			ip nexthop add id 2 via 192.0.2.3 dev eth0; ip nexthop add id 3 group 1/2; ip route add default nhid 3`, "192.0.2.2 192.0.2.3", true},
		{"IPv6", vip6, partner6, "ip route add default via 2001:db8:2::2", "2001:db8:2::2", true},
		{"router advertisement", vip6, partner6, "ip route add default via fe80::2 dev eth0 proto ra expires 1800", "fe80::2", true},
		{"IPv4 via IPv6", vip4, partner4, "ip -4 route add default via inet6 fe80::2 dev eth0", "fe80::2", false},
		{"onlink", vip4, partner4, "ip route add default via 172.31.1.1 dev eth0 onlink", "172.31.1.1", true},
		{"gateway= and no own address", with(func(v *vip.VIP) { v.Gateway = netip.MustParseAddr("192.0.2.3") }), partner4, "ip -4 addr flush dev eth0", "192.0.2.3", true},
		{"worse default route", vip4, partner4, "ip route add default via 10.9.9.1 dev tunnel onlink; ip route add default via 192.0.2.2 metric 9", "192.0.2.2", true},
		{"ip rule for the pods", vip4, partner4, `ip route add default via 192.0.2.2; ip route add default via 192.0.2.3 table 7
			ip rule add from 10.244.0.0/16 lookup 7`, "192.0.2.3", true},
		{"IPv6 ip rule for the pods", vip6, partner6, `ip route add default via 2001:db8:2::2; ip route add default via fe80::2 dev eth0 table 7
			ip -6 rule add from 2001:db8:244::/48 lookup 7`, "fe80::2", true},
		{"partner on the link", vip4, "192.0.2.3/32", "ip route add default via 192.0.2.2", "192.0.2.3", true},
		{"via=", with(func(v *vip.VIP) { v.Via, v.ViaInterface = netip.MustParseAddr("10.0.0.10"), "eth1" }), partner4,
			`ip link add link eth0 name eth1 up type macvlan; ip addr add 10.0.0.1/24 dev eth1
			ip route add 10.1.0.0/16 via 10.0.0.2; ip route add default via 192.0.2.2`, "10.0.0.2 192.0.2.2", true},
		{"routed", vip.VIP{Addr: netip.MustParseAddr("198.51.100.10"), Interface: "far", Routed: true}, partner4, "ip route add default via 192.0.2.2", "192.0.2.2", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := newBench(t, c.vip, c.destination, c.setUp)
			b.claim(c.vip)
			if c.learns {
				for _, addr := range c.vip.Addrs() {
					b.routerLearns(addr)
				}
			}
			b.drop("")
			b.reports(c.hops, "does not answer")
			b.heal()
			b.reports("", "")
		})
	}
}

func TestANextHopInAVRFIsAsked(t *testing.T) {
	if _, err := ethernet.Namespace(t, "vrf").Run("ip", "link", "add", "red", "type", "vrf", "table", "7"); err != nil {
		t.Skip("the kernel has no VRF")
	}
	for hop, v := range map[string]vip.VIP{"192.0.2.2": vip4, "fe80::2": vip6} {
		t.Run(hop, func(t *testing.T) {
			b := newBench(t, v, netip.PrefixFrom(v.Addr, 0).Masked().String(), `sysctl -qw net.ipv6.conf.eth0.keep_addr_on_down=1
				ip link add red up type vrf table 7; ip link set eth0 master red; ip route add default via `+hop+" dev eth0 vrf red")
			b.claim(v)
			b.routerLearns(v.Addr)
			b.drop("")
			b.reports(hop, "does not answer")
			b.heal()
			b.reports("", "")
		})
	}
}

func TestANextHopThatNeedNotAnswerIsNoProblem(t *testing.T) {
	for _, c := range []struct{ name, destination, setUp string }{
		{"no route", "203.0.113.0/24", "true"},
		{"no next hop", "203.0.113.0/24", "ip route add default dev eth0"},
		{"no ARP", "203.0.113.0/24", "ip link set eth0 arp off; ip route add default via 192.0.2.99"},
		{"static neighbour", "203.0.113.0/24", "ip neigh add 192.0.2.99 lladdr 2:0:0:0:0:9 dev eth0; ip route add default via 192.0.2.99"},
		{"partner that never answered", "192.0.2.99/32", "true"},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := newBench(t, vip4, c.destination, c.setUp)
			b.claim(vip4)
			for range 100 {
				if problems := b.tick(b.answers); len(problems) > 0 {
					t.Fatal(problems)
				}
			}
		})
	}
}

func TestAMistypedRouterIsUndecidedUntilItIsAProblem(t *testing.T) {
	for _, router := range []string{"192.0.2.99", "192.0.3.2"} { // in the subnet, and outside
		t.Run(router, func(t *testing.T) {
			v := vip4
			v.Gateway = netip.MustParseAddr(router)
			b := newBench(t, v, "203.0.113.0/24", "true")
			for ticks := 0; b.Undecided(v.Addr); ticks++ {
				if b.tick(b.answers); ticks == 100 {
					t.Fatalf("%s stays undecided", router)
				}
			}
			if len(b.tick(b.answers)) == 0 {
				t.Errorf("%s is decided, and is no problem", router)
			}
		})
	}
}

func TestAStaticEntryWithAnotherMACIsReported(t *testing.T) {
	b := newBench(t, vip4, "203.0.113.0/24", "ip neigh add 192.0.2.2 lladdr 2:0:0:0:0:9 dev eth0; ip route add default via 192.0.2.2")
	b.reports("192.0.2.2", "static neighbour entry with 02:00:00:00:00:09")
}

func TestAPartnerThatIsOffDoesNotImpairAGatewayThatItsRouterHears(t *testing.T) {
	b := newBench(t, vip4, "203.0.113.0/24 192.0.2.3/32", "ip route add default via 192.0.2.2")
	await.True(t, "the partner answers", func() bool {
		b.tick(b.answers)
		return len(b.replyMACs) == 2
	})
	b.router.Sh(t, "ip addr del 192.0.2.3/24 dev eth0")
	b.reports("192.0.2.3", "does not answer")
	if faults := cluster.FaultsOf(b.tick(b.answers), vip4.Addr); faults != 0 {
		t.Errorf("the gateway has the faults %v", faults)
	}
}

func TestTheNextHopFollowsTheRoutes(t *testing.T) {
	b := newBench(t, vip4, "203.0.113.0/24", "ip route add 203.0.113.0/24 via 192.0.2.99")
	b.reports("192.0.2.99", "does not answer")
	b.gateway.Sh(t, "ip route replace 203.0.113.0/24 via 192.0.2.98")
	b.reports("192.0.2.98", "does not answer")
}

func TestAPortThatLacksTheVIPIsReportedAfterTheRelease(t *testing.T) {
	for _, c := range []struct {
		vip                     vip.VIP
		destination, hop, match string
	}{
		{vip4, "203.0.113.0/24", "192.0.2.2", "arp saddr ip"},
		{vip6, "2001:db8:5::/64", "2001:db8:2::2", "ip6 saddr"},
	} {
		t.Run(c.hop, func(t *testing.T) {
			b := newBench(t, c.vip, c.destination, "ip route add default via "+c.hop)
			b.drop(c.match + " " + c.vip.Addr.String())
			b.claim(c.vip)
			b.reports(c.hop, "from "+c.vip.Addr.String())
			b.Release(c.vip)
			b.heal()
			for range 20 {
				b.reports(c.hop, "from "+c.vip.Addr.String()) // a request from the released VIP would clear it
			}
			b.Claim(c.vip)
			b.reports("", "")
		})
	}
}

func TestANextHopThatIsDownHidesNoOther(t *testing.T) {
	b := newBench(t, vip4, "203.0.113.0/24", "ip route add default nexthop via 192.0.2.2 nexthop via 192.0.2.99")
	has := func(want cluster.Faults) {
		t.Helper()
		await.True(t, "the faults are "+want.String(), func() bool { return cluster.FaultsOf(b.tick(b.answers), vip4.Addr) == want })
	}
	has(cluster.NextHop)
	b.drop("")
	has(cluster.NextHop | cluster.SecondNextHop)
}

func TestAFrozenEntryAtTheRouterIsFound(t *testing.T) {
	b := newBench(t, vip4, "203.0.113.0/24", `ip route add default via 192.0.2.2
		nft 'table ip host { chain input { type filter hook input priority 0; policy drop; }; }'`)
	b.claim(vip4)
	await.True(t, "nothing is reported", func() bool { return len(b.PingProblems(t.Context())) == 0 })
	b.router.Sends(t, vip4.Addr, "02:00:00:00:00:99")
	await.True(t, "the entry is reported", func() bool { return len(b.PingProblems(t.Context())) == 1 })
	b.router.Sh(t, "sysctl -qw net.ipv4.icmp_echo_ignore_all=1")
	if found := b.PingProblems(t.Context()); len(found) > 0 {
		t.Errorf("a router that ignores all pings is reported: %v", found)
	}
}

func TestARouterThatHasNeverAnsweredAHolderIsReported(t *testing.T) {
	for name, setUp := range map[string]string{
		"no own address":                "ip -4 addr flush dev eth0",
		"own address in another subnet": "ip -4 addr flush dev eth0; ip addr add 10.0.0.1/24 dev eth0",
	} {
		t.Run(name, func(t *testing.T) {
			v := vip4
			v.Gateway = netip.MustParseAddr("192.0.2.99")
			b := newBench(t, v, "203.0.113.0/24", setUp)
			for range 20 {
				if problems := b.tick(b.answers); len(problems) > 0 {
					t.Fatalf("a standby, which the router may ignore, reports %v", problems)
				}
			}
			b.claim(v)
			b.reports("192.0.2.99", "does not answer")
			b.router.Sh(t, "ip addr add 192.0.2.99/24 dev eth0")
			b.reports("", "")
		})
	}
}

func TestAnAdvertisementFromAnotherLinkIsNoAnswer(t *testing.T) {
	b := newBench(t, vip6, "2001:db8:5::/64", "ip route add default via 2001:db8:2::2")
	b.router.Sh(t, "nft 'table ip6 t { chain o { type filter hook output priority 0; icmpv6 type nd-neighbor-advert ip6 hoplimit set 254; }; }'")
	b.reports("2001:db8:2::2", "does not answer")
}

// Neighbour solicitations are always multicast.
func TestARouterThatIgnoresUnicastARPIsNoProblem(t *testing.T) {
	b := newBench(t, vip4, "203.0.113.0/24", "ip route add default via 192.0.2.2")
	b.drop("ether daddr != ff:ff:ff:ff:ff:ff arp saddr ip 192.0.2.10") // the worst phase, in which the VIP has all unicasts
	b.claim(vip4)
	for _, struck := range []bool{true, false, true, false} {
		await.True(t, fmt.Sprint("the VIP's request has a strike: ", struck), func() bool {
			if problems := b.tick(b.answers); cluster.FaultsOf(problems, vip4.Addr)&cluster.SwitchPort != 0 {
				t.Fatalf("the gateway is impaired: %v", problems)
			}
			return b.nextHopProbers[b.paths[0].link].HasStrikes(b.paths[0].Request) == struck
		})
	}
}

func TestARouteHasAnOutageOnlyIfAllItsNextHopsFail(t *testing.T) {
	for name, c := range map[string]struct {
		destinations string
		outages      int
	}{
		"one router":           {"203.0.113.0/24", 1},
		"a second router":      {"203.0.113.0/24 198.51.100.0/24", 0},
		"a subnet on the link": {"203.0.113.0/24 192.0.2.128/25", 0},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t, vip4, c.destinations, "ip route add default via 192.0.2.2; ip route add 198.51.100.0/24 via 192.0.2.3")
			b.claim(vip4)
			b.drop("arp daddr ip 192.0.2.2")
			b.reports("192.0.2.2", "does not answer")
			if got := b.Outages(); len(got) != c.outages {
				t.Errorf("the outages are %+v", got)
			}
		})
	}
}
