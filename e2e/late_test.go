package e2e

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/freebind"
	"github.com/sallyport/sallyport/vip"
)

// awaitVIP waits until a gateway's state of a VIP satisfies the condition.
func (w *world) awaitVIP(j int, addr netip.Addr, what string, condition func(status.VIP) bool) {
	w.t.Helper()
	w.await(func() error {
		s := w.status(lab.Gateway, j)
		for _, v := range s.VIPs {
			if v.Addr == addr && condition(v) {
				return nil
			}
		}
		return fmt.Errorf("n%d: want that %s is %s, have %+v", j, addr, what, s.VIPs)
	})
}

// Only n1 ever gets the VIPs' interface. One VIP names it, and the other finds it by its subnet.
func TestAVIPFollowsAnInterfaceThatComesLateGoesAndReturns(t *testing.T) {
	t.Parallel()
	repeats(t, "TestEachNeedOfAGatewayMayComeLateGoAndReturn", "./gateway/holder TestAClaimIsTriedAgainUntilTheInterfaceIsThere")
	w := newWorld(t, lab.Options{})
	named := netip.MustParseAddr("198.51.100.10")
	bySubnet := netip.MustParseAddr("198.51.100.11")
	for j := 1; j <= w.Options.Nodes; j++ {
		_, err := w.StartGateway(j, "--vip", named.String()+"@out0", "--vip", bySubnet.String())
		w.must(err)
	}
	w.says(lab.Gateway, 1, "this host has no interface out0")
	plug := func(iface string) {
		w.sh("n1", "ip link add %[1]s up type veth peer name %[1]s netns %[2]s; ip addr add 198.51.100.1/24 dev %[1]s", iface, w.Options.Prefix+"-"+lab.Router)
		w.sh(lab.Router, "ip link set %[1]s up; ip addr add 198.51.100.254/24 dev %[1]s", iface)
	}
	held := func(iface string, addrs ...netip.Addr) {
		t.Helper()
		for _, addr := range addrs {
			w.awaitVIP(1, addr, "held on "+iface, func(v status.VIP) bool { return v.Held && v.Interface == iface })
			w.await(func() error {
				_, err := w.Exec(lab.Router, "ping", "-c1", "-W1", "-I", iface, addr.String())
				return err
			})
		}
	}
	plug("out0")
	held("out0", named, bySubnet)

	w.sh("n1", "ip link del out0")
	w.awaitVIP(1, named, "given up", func(v status.VIP) bool { return !v.Held })
	plug("out0")
	held("out0", named, bySubnet)

	// The listener for conflicts must be on the new interface. The probe after a claim hears only answers, not this request.
	w.awaitVIP(1, named, "settled", func(v status.VIP) bool { return time.Since(v.Since) > 2*vip.TakeoverGrace })
	w.sh(lab.Router, "sysctl -w net.ipv4.conf.out0.arp_ignore=8; ip addr add %s/32 dev out0", named)
	w.awaitVIP(1, named, "reported as a duplicate", func(v status.VIP) bool {
		w.sh(lab.Router, "ip neigh flush dev out0; ping -c1 -W0.1 -I %s 198.51.100.99 || true", named)
		return v.DuplicateOwners > 0
	})

	w.sh("n1", "ip link del out0")
	plug("out1")
	held("out1", bySubnet)
}

// The VIP's uplink has a link from the start, so the VIP is held all the time.
func TestARoutedVIPFollowsARouterThatComesLateGoesAndReturns(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{Routed: true, Nodes: 2, GatewayNodes: []int{1}})
	w.must(w.Manifests.WriteRoute("payments", strings.Replace(payments, theVIP.String(), "192.0.2.11", 1)))
	w.sh("n1", "ip link add out0 up type veth peer name far; ip link set far up")
	_, err := w.StartGateway(1, "--vip", "192.0.2.11@out0,routed")
	w.must(err)
	for j := 1; j <= w.Options.Nodes; j++ {
		_, err := w.StartAgent(j)
		w.must(err)
	}
	w.await(w.ready(lab.Gateway, 1))
	for range 2 {
		began := time.Now()
		w.says(lab.Gateway, 1, "the VIP is on out0", "leaves through eth0")
		w.sh("n1", "ip address add 198.51.100.1/24 dev out0; ip route add default via 198.51.100.254 metric 500")
		w.content(lab.Gateway, 1)
		if routes, err := w.Exec("n1", "ip", "route", "show", "table", "all", partner.String()); !strings.Contains(routes, "via 198.51.100.254 dev out0") {
			t.Fatalf("no route leads to the partner through the new router: %s %v", routes, err)
		}
		if took := time.Since(began); took > beforeResync {
			t.Fatalf("the gateway followed only after %v", took)
		}
		w.sh("n1", "ip address flush dev out0")
	}
}

// need is something that a program needs from its host. The only gateway is on n1, and the agent is that of n2.
type need struct {
	name       string
	lab        lab.Options
	take, give string // commands on the program's host
	says       string // in the status while it is missing
}

func needsOfAGateway() []need {
	const (
		noDefault  = "ip route del default"
		addDefault = "ip route add default via 10.0.1.1"
	)
	arp := lab.Options{Routed: true, VIPs: []netip.Addr{netip.MustParseAddr("172.30.0.10")}}
	routed := lab.Options{Routed: true}
	floating := lab.Options{Cloud: &lab.CloudOptions{}}
	six := lab.Options{Routed: true, VIPs: []netip.Addr{theVIP6}}
	return []need{
		{"ARP, interface", arp, "ip link set eth2 down; ip link set eth2 name hidden", "ip link set hidden name eth2; ip link set eth2 up", "no interface eth2"},
		{"routed, default route", routed, noDefault, addDefault, "no default route"},
		{"cloud, anchor", anchoredCloud(), "ip address del 10.100.1.10/24 dev eth1", "ip address add 10.100.1.10/24 dev eth1", "anchor"},
		{"ARP, link", arp, "ip link set eth2 down", "ip link set eth2 up", "eth2: is set down"},
		{"routed, link", routed, "ip link set eth0 down", "ip link set eth0 up; " + addDefault, "no default route"},
		{"cloud, anchor's link", anchoredCloud(), "ip link set eth1 down", "ip link set eth1 up", "eth1: is set down"},
		// The mover still needs a route to the cloud's API.
		{"cloud, default route", floating, "ip route replace 10.0.0.0/12 via 10.0.1.1; " + noDefault, addDefault, "no default route"},
		{"routed, IPv6 default route", six, "ip -6 route del default", fmt.Sprint("ip route add default via ", lab.Twin(lab.RouterAddr(1))), "no default route"},
		{"routed, IPv6", six, disableIPv6, enableIPv6, ""},
		{"NDP, IPv6", lab.Options{VIPs: six.VIPs}, disableIPv6, enableIPv6, ""},
	}
}

// These commands run in a directory of the test. IPv6 returns with duplicate address detection, so its addresses are
// tentative at first.
const (
	disableIPv6 = `test -f routes || { ip -6 -o address show scope global >addresses; ip -6 route save >routes; }
sysctl -w net.ipv6.conf.all.disable_ipv6=1`
	enableIPv6 = `sysctl -w net.ipv6.conf.eth0.accept_dad=1 net.ipv6.conf.all.disable_ipv6=0
while read -r _ device _ address _; do ip address add "$address" dev "$device"; done <addresses
ip -6 route restore <routes`
)

func needsOfAnAgent() []need {
	six := lab.Options{Routed: true, VIPs: []netip.Addr{theVIP6}}
	routed := lab.Options{Routed: true}
	return []need{
		{"IPv6", six, disableIPv6, enableIPv6, "disable_ipv6"},
		{"address", routed, "ip address del 10.0.2.2/24 dev eth0", "ip address add 10.0.2.2/24 dev eth0; ip route add default via 10.0.2.1", "has address 10.0.2.2"},
		{"route to the partner", lab.Options{}, "ip route del default", "ip route add default via 192.0.2.254", "has no route to 203.0.113.5/32"},
		{"MTU", six, "ip link set eth0 mtu 1300", "ip link set eth0 mtu 1500", "has an MTU of"},
		{"forwarding", routed, "sysctl -w net.ipv4.ip_forward=0", "sysctl -w net.ipv4.ip_forward=1", "net.ipv4.ip_forward"},
		{"IPv6 forwarding", six, "sysctl -w net.ipv6.conf.all.forwarding=0", "sysctl -w net.ipv6.conf.all.forwarding=1", "net.ipv6.conf.all.forwarding"},
	}
}

// beforeResync is a generous limit for a reaction to an event. The periodic apply would come after 30 s.
const beforeResync = 20 * time.Second

// comesLateGoesAndReturns takes a need from node j before the programs start, and again while they run. Lacking waits
// until the program has noticed.
func (n need) comesLateGoesAndReturns(t *testing.T, role lab.Role, j int, lacking func(w *world, addr netip.Addr)) {
	n.lab.Nodes = 2
	n.lab.GatewayNodes = []int{1}
	w := newWorld(t, n.lab)
	addr := w.Options.VIPs[0]
	to := partner
	if addr.Is6() {
		to = partner6
	}
	w.must(w.Manifests.WriteRoute("payments", fmt.Sprintf(`{vip: "%s", namespaceSelector: {}, destinations: [{cidr: "%s/%d"}]}`, addr, to, to.BitLen())))
	dir := t.TempDir()
	run := func(script string) { w.sh(lab.NodeName(j), "cd '%s'; %s", dir, script) }
	recovers := func() {
		lacking(w, addr)
		run(n.give)
		given := time.Now()
		w.awaitVIP(1, addr, "held", func(v status.VIP) bool { return v.Held })
		w.content(role, j)
		w.seenEventually(selected(2), to, addr)
		if took := time.Since(given); took > beforeResync {
			t.Errorf("the %s recovered only after %v", role, took)
		}
	}
	run(n.take)
	w.must(w.StartAll())
	recovers()
	run(n.take)
	recovers()
}

func TestEachNeedOfAGatewayMayComeLateGoAndReturn(t *testing.T) {
	t.Parallel()
	for _, n := range variants(1, needsOfAGateway()) {
		t.Run(n.name, func(t *testing.T) {
			n.comesLateGoesAndReturns(t, lab.Gateway, 1, func(w *world, addr netip.Addr) {
				w.awaitVIP(1, addr, "barred for "+n.says, func(v status.VIP) bool {
					return !v.Held && v.WhyIneligible != "" && strings.Contains(v.WhyIneligible, n.says)
				})
			})
		})
	}
}

func TestEachNeedOfAnAgentMayComeLateGoAndReturn(t *testing.T) {
	t.Parallel()
	for _, n := range variants(1, needsOfAnAgent()) {
		t.Run(n.name, func(t *testing.T) {
			n.comesLateGoesAndReturns(t, lab.Agent, 2, func(w *world, _ netip.Addr) {
				w.await(func() error {
					s := w.status(lab.Agent, 2)
					if said := fmt.Sprint(s.Problems, s.Apply.Error); !strings.Contains(said, n.says) {
						return fmt.Errorf("the agent does not say %q, but %s", n.says, said)
					}
					return nil
				})
			})
		})
	}
}

func TestAHealthPortInUseBarsOnlyItsVIPUntilItIsFree(t *testing.T) {
	t.Parallel()
	const port = 8099
	w := prepareFor(t, lab.Options{Routed: true, Nodes: 2, GatewayNodes: []int{1}, GatewayArgs: []string{"--health-port", fmt.Sprint(port)}}, families)
	n1, err := w.Namespace("n1")
	w.must(err)
	var other net.Listener
	w.must(n1.Do(func() (err error) {
		other, err = freebind.Listen(t.Context(), netip.AddrPortFrom(theVIP6, port))
		return err
	}))
	defer other.Close()
	w.must(w.StartAll())
	w.says(lab.Gateway, 1, theVIP6.String(), "cannot listen for --health-port")
	w.await(w.ready(lab.Agent, 2))
	w.seenEventually(selected(2), partner, theVIP)
	w.awaitVIP(1, theVIP6, "barred", func(v status.VIP) bool { return !v.Held && strings.Contains(v.WhyIneligible, "--health-port") })
	other.Close()
	w.seenEventually(selected(2), partner6, theVIP6)
	w.content(lab.Gateway, 1)
}
