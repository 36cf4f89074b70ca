package layer2

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/internal/segment"
	"github.com/sallyport/sallyport/vip"
)

// The kernel itself says what each value means.
func TestSilencedIsWhatTheKernelMeans(t *testing.T) {
	s := stations(t, "a", "b")
	a, b := s["a"], s["b"]
	far := vip.VIP{Addr: netip.MustParseAddr("198.51.100.10"), Interface: "eth0"}
	segment.Must(t, a.Add(a.end(t, v)))
	segment.Must(t, a.Add(a.end(t, far)))
	b.Sh(t, "ip route add 198.51.100.10 dev eth0 src 192.0.2.2")
	six := vip.VIP{Addr: netip.MustParseAddr("2001:db8:2::10"), Interface: "eth0"}
	for _, localnet := range []bool{false, true} {
		for ignore := range 9 {
			a.Sh(t, fmt.Sprintf("sysctl -qw net.ipv4.conf.eth0.arp_ignore=%d net.ipv4.conf.eth0.route_localnet=%d", ignore, map[bool]int{true: 1}[localnet]))
			if why, err := a.Mute(six); err != nil || why != "" {
				t.Errorf("settings of ARP hide an IPv6 address: %s, %v", why, err)
			}
			for _, of := range []vip.VIP{v, far} {
				b.Sh(t, "ip neigh flush all; ping -c 1 -W 0.2 "+of.Addr.String()+" || true")
				told := strings.Contains(b.Sh(t, "ip neigh show "+of.Addr.String()), "lladdr")
				if want := !vip.Silenced(ignore, of.Addr == v.Addr, localnet); told != want {
					t.Errorf("arp_ignore %d, route_localnet %v, %s: b is told %v, want %v", ignore, localnet, of.Addr, told, want)
				}
				why, err := a.Mute(of)
				if segment.Must(t, err); (why == "") != told {
					t.Errorf("arp_ignore %d, route_localnet %v, %s: b is told %v, and a says %q", ignore, localnet, of.Addr, told, why)
				}
			}
		}
	}
}

// With arp_filter the kernel answers none that it would send to by another interface, and says so itself again.
func TestAHostOfTwoInterfacesMayBeSilent(t *testing.T) {
	s := stations(t, "a", "b")
	a, b := s["a"], s["b"]
	segment.Must(t, a.Add(a.end(t, v)))
	told := func() bool {
		b.Sh(t, "ip neigh flush all; ping -c 1 -W 0.2 "+addr.String()+" || true")
		return strings.Contains(b.Sh(t, "ip neigh show "+addr.String()), "lladdr")
	}
	a.Sh(t, "ip link add other type bridge; ip link set other up")
	for _, c := range []struct {
		change string
		told   bool
	}{
		{"sysctl -qw net.ipv4.conf.eth0.arp_filter=1", true},
		{"ip addr add 192.0.2.99/24 dev other noprefixroute; ip route replace 192.0.2.0/24 dev other", false},
		{"sysctl -qw net.ipv4.conf.eth0.arp_filter=0", true},
		{"sysctl -qw net.ipv4.conf.all.arp_filter=1", false},
	} {
		a.Sh(t, c.change)
		why, err := a.Mute(v)
		segment.Must(t, err)
		if is := told(); is != c.told || (why == "") != is {
			t.Errorf("after %q b is told %t, want %t, and a says %q", c.change, is, c.told, why)
		}
	}
}
