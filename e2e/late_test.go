package e2e

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/inspect"
	"github.com/sallyport/sallyport/vip"
)

// awaitVIP waits until a gateway's state of a VIP satisfies the condition.
func (w *world) awaitVIP(j int, addr netip.Addr, what string, condition func(inspect.VIP) bool) {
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
			w.awaitVIP(1, addr, "held on "+iface, func(v inspect.VIP) bool { return v.Held && v.Interface == iface })
			w.await(func() error {
				_, err := w.Exec(lab.Router, "ping", "-c1", "-W1", "-I", iface, addr.String())
				return err
			})
		}
	}
	plug("out0")
	held("out0", named, bySubnet)

	w.sh("n1", "ip link del out0")
	w.awaitVIP(1, named, "given up", func(v inspect.VIP) bool { return !v.Held })
	plug("out0")
	held("out0", named, bySubnet)

	// The listener for conflicts must be on the new interface. The probe after a claim hears only answers, not this request.
	w.awaitVIP(1, named, "settled", func(v inspect.VIP) bool { return time.Since(v.Since) > 2*vip.Moving })
	w.sh(lab.Router, "sysctl -w net.ipv4.conf.out0.arp_ignore=8; ip addr add %s/32 dev out0", named)
	w.awaitVIP(1, named, "reported as a duplicate", func(v inspect.VIP) bool {
		w.sh(lab.Router, "ip neigh flush dev out0; ping -c1 -W0.1 -I %s 198.51.100.99 || true", named)
		return v.DuplicateOwners > 0
	})

	w.sh("n1", "ip link del out0")
	plug("out1")
	held("out1", bySubnet)
}

// need is something that the gateway on n1 needs from its host.
type need struct {
	name       string
	lab        lab.Options
	take, give string // commands on n1
	says       string // in the status while it is missing
}

func needs() []need {
	const (
		noDefault  = "ip route del default"
		addDefault = "ip route add default via 10.0.1.1"
	)
	arp := lab.Options{Routed: true, VIPs: []netip.Addr{netip.MustParseAddr("172.30.0.10")}}
	routed := lab.Options{Routed: true}
	return []need{
		{"ARP, interface", arp, "ip link set eth2 down; ip link set eth2 name hidden", "ip link set hidden name eth2; ip link set eth2 up", "no interface eth2"},
		{"routed, default route", routed, noDefault, addDefault, "no default route"},
		{"cloud, anchor", anchoredCloud(), "ip address del 10.100.1.10/24 dev eth1", "ip address add 10.100.1.10/24 dev eth1", "anchor"},
		{"ARP, link", arp, "ip link set eth2 down", "ip link set eth2 up", "eth2: is set down"},
		{"routed, link", routed, "ip link set eth0 down", "ip link set eth0 up; " + addDefault, "no default route"},
		{"cloud, anchor's link", anchoredCloud(), "ip link set eth1 down", "ip link set eth1 up", "eth1: is set down"},
	}
}

// The only gateway is on n1, so the pod's traffic flows only if that gateway recovers.
func TestEachNeedOfAGatewayMayComeLateGoAndReturn(t *testing.T) {
	t.Parallel()
	for _, n := range variants(3, needs()) {
		t.Run(n.name, func(t *testing.T) {
			n.lab.Nodes = 2
			n.lab.GatewayNodes = []int{1}
			w := newWorld(t, n.lab)
			addr := w.Options.VIPs[0]
			w.must(w.Manifests.WriteRoute("payments", strings.Replace(payments, theVIP.String(), addr.String(), 1)))
			recovers := func() {
				w.awaitVIP(1, addr, "barred for "+n.says, func(v inspect.VIP) bool { return !v.Held && strings.Contains(v.Barred, n.says) })
				w.sh("n1", "%s", n.give)
				w.awaitVIP(1, addr, "held", func(v inspect.VIP) bool { return v.Held })
				w.seenEventually(selected(2), partner, addr)
			}
			w.sh("n1", "%s", n.take)
			w.must(w.StartAll())
			recovers()
			w.sh("n1", "%s", n.take)
			recovers()
		})
	}
}
