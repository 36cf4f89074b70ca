package announce

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/vip"
)

// holds claims the VIP on the station's eth0, for longer than a test takes.
func (s station) holds(t *testing.T) vip.VIP {
	t.Helper()
	v := vip.VIP{Addr: s.addr, Interface: "eth0"}
	s.install(t)
	ethernet.Must(t, s.fence.Renew([]netip.Addr{s.addr}, 10*time.Second))
	ethernet.Must(t, s.say.Claim(v))
	s.say.mu.Lock()
	defer s.say.mu.Unlock()
	s.say.stopAnnouncing(v) // an announcement could be taken for an answer
	return v
}

// resolves reports whether the station's kernel gets an answer that confirms the holder's MAC.
func (s station) resolves(t *testing.T, holder station) bool {
	t.Helper()
	s.Sh(t, "ip neigh flush all; ping -c 1 -W 0.3 "+s.addr.String()+" || true")
	return strings.Contains(s.Sh(t, "ip neigh show nud reachable to "+s.addr.String()), holder.MAC)
}

func TestEachARPRequestGetsOneReplyUnlessAllAreForbidden(t *testing.T) {
	s := stations(t, addr, "a", "b")
	a, b := s["a"], s["b"]
	v := a.holds(t)
	ears := b.Hear(t, unix.ETH_P_ARP)
	replies := func(patience time.Duration) (n int) {
		for frame := make([]byte, 128); ; {
			ethernet.Must(t, ears.SetReadDeadline(time.Now().Add(patience)))
			if _, _, err := ears.ReadFrom(frame); err != nil {
				return n
			}
			if frame[21] == 2 && netip.AddrFrom4([4]byte(frame[28:])) == addr {
				n++
				patience = 100 * time.Millisecond
			}
		}
	}
	for _, ignore := range []int{0, 1, 2, 3, 8} {
		ethernet.Must(t, a.fence.Renew(only, 10*time.Second))
		a.Sh(t, fmt.Sprint("sysctl -qw net.ipv4.conf.all.arp_ignore=", ignore))
		ethernet.Must(t, b.Solicit(b.NS.Link(t, "eth0").Index, b.Self(addr), addr, nil))
		want, patience := 1, 5*time.Second
		if ignore == 8 {
			want, patience = 0, 300*time.Millisecond
		}
		why, err := a.ARPBlockingSysctl(v)
		ethernet.Must(t, err)
		if got := replies(patience); got != want || (why == "") != (want == 1) {
			t.Errorf("with arp_ignore=%d, a request gets %d replies, want %d; the holder reports %q", ignore, got, want, why)
		}
	}
}

func TestOnlyAClaimedVIPWithAnOpenFenceIsAnswered(t *testing.T) {
	ethernet.Both(t, func(t *testing.T, addr netip.Addr) {
		s := stations(t, addr, "a", "b")
		a, b := s["a"], s["b"]
		a.Sh(t, "sysctl -qw net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2") // kube-proxy's strict ARP
		v := a.holds(t)
		renew := func() { ethernet.Must(t, a.fence.Renew(v.Addrs(), 10*time.Second)) }
		ethernet.Eventually(t, "the holder answers", func() bool { renew(); return b.resolves(t, a) })
		ethernet.Must(t, a.fence.Close(v.Addrs()))
		if b.resolves(t, a) {
			t.Error("a fenced VIP is answered")
		}
		renew()
		ethernet.Must(t, a.say.Release(v))
		if b.resolves(t, a) {
			t.Error("a released VIP is answered")
		}
	})
}

// The gateways have no address in the VIP's subnet, and their default route leads to another router.
func TestANeighbourInAnotherSubnetIsAnswered(t *testing.T) {
	s := stations(t, netip.MustParseAddr("2001:db8:7::10"), "a", "b")
	a, b := s["a"], s["b"]
	a.Sh(t, "ip -6 route add default via 2001:db8:2::fe")
	b.Sh(t, "ip addr add 2001:db8:7::1/64 dev eth0 nodad")
	v := a.holds(t)
	ethernet.Eventually(t, "the holder answers", func() bool {
		ethernet.Must(t, a.fence.Renew(v.Addrs(), 10*time.Second))
		return b.resolves(t, a)
	})
}

func TestAVIPIsAnsweredAfterItsInterfaceHadNoIPv6(t *testing.T) {
	s := stations(t, netip.MustParseAddr("2001:db8:2::10"), "a")
	a := s["a"]
	ethernet.Must(t, a.say.Claim(a.holds(t)))
	a.Sh(t, "ip link set eth0 mtu 1200; ip link set eth0 mtu 1500")
	a.say.announceNewMACs()
	if groups := a.Sh(t, "ip -6 maddress show dev eth0"); !strings.Contains(groups, "ff02::1:ff00:10") {
		t.Errorf("the interface is not in the VIP's group:\n%s", groups)
	}
}

func TestAnIPv6VIPIsHeldWhereNewDevicesGetNoIPv6(t *testing.T) {
	s := stations(t, netip.MustParseAddr("2001:db8:2::10"), "a", "b")
	a, b := s["a"], s["b"]
	a.Sh(t, "sysctl -qw net.ipv6.conf.default.disable_ipv6=1")
	a.holds(t)
	b.Sh(t, "ping -c 1 -w 9 "+a.addr.String())
}

// A replaced node or router has its predecessor's address, and need not announce it.
func TestARequestCorrectsTheHoldersNeighbourEntry(t *testing.T) {
	ethernet.Both(t, func(t *testing.T, addr netip.Addr) {
		const oldMAC = "02:00:00:00:99:99"
		s := stations(t, addr, "holder", "replaced", "static")
		holder := s["holder"]
		holder.Sh(t, "sysctl -qw net.ipv4.conf.all.arp_ignore=1") // otherwise the kernel answers ARP, and learns
		// Otherwise the kernel's own probes could correct the entry within the test's deadline.
		holder.Sh(t, "sysctl -qw net.ipv4.neigh.eth0.base_reachable_time_ms=3600000 net.ipv6.neigh.eth0.base_reachable_time_ms=3600000")
		v := holder.holds(t)
		entry := func(name string) string { return holder.Sh(t, "ip neigh show to "+s[name].Self(addr).String()) }
		asks := func(name, state string) {
			holder.Sh(t, fmt.Sprintf("ip neigh replace %s dev eth0 lladdr %s router nud %s", s[name].Self(addr), oldMAC, state))
			ethernet.Eventually(t, "the holder answers", func() bool {
				ethernet.Must(t, holder.fence.Renew(v.Addrs(), 10*time.Second))
				return s[name].resolves(t, holder)
			})
		}
		asks("static", "permanent")
		asks("replaced", "reachable")
		ethernet.Eventually(t, "the holder learns the new MAC", func() bool { return strings.Contains(entry("replaced"), s["replaced"].MAC+" router") })
		if got := entry("static"); !strings.Contains(got, oldMAC) {
			t.Errorf("a request changed a static entry: %s", got)
		}
	})
}
