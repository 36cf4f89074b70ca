package fence

import (
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/e2e/ethernet"
)

// A standby's pod may call the VIP. The replies have the VIP as their source, and pass the closed fence. Those of a
// connection in another conntrack zone, such as a gateway's, do not.
func TestFencePassesRepliesToAPodThatCallsTheAddress(t *testing.T) {
	s := stations(t, addr, "a", "b")
	a, b := s["a"], s["b"]
	pod := &ethernet.Station{NS: ethernet.Namespace(t, "pod")}
	a.Sh(t, "ip link add pod type veth peer name eth0 netns "+pod.NS.Name)
	a.Sh(t, "ip addr add 10.0.0.1/24 dev pod && ip link set pod up && sysctl -qw net.ipv4.ip_forward=1")
	pod.Sh(t, "ip addr add 10.0.0.2/24 dev eth0 && ip link set eth0 up && ip route add default via 10.0.0.1")
	b.Sh(t, "ip route add 10.0.0.0/24 via 192.0.2.1")
	a.Sh(t, `nft 'table ip t { chain zone_ { type filter hook prerouting priority -300; udp sport 7 ct zone set 51; udp dport 7 ct zone set 51; };`+
		` chain pre { type nat hook prerouting priority -105; ip daddr 192.0.2.10 dnat to 192.0.2.2; }; }'`)
	a.install(t)
	caller := netip.MustParseAddr("10.0.0.2")
	endpoint := b.UDP(t, netip.MustParseAddr("192.0.2.2"), 8)
	for _, port := range []uint16{7, 9} {
		from := pod.UDP(t, caller, port)
		_, err := from.WriteToUDPAddrPort([]byte("call"), netip.AddrPortFrom(addr, 8))
		ethernet.Must(t, err)
		ethernet.Read(t, endpoint)
		before, err := a.fence.Dropped()
		ethernet.Must(t, err)
		_, err = endpoint.WriteToUDPAddrPort([]byte("reply"), netip.AddrPortFrom(caller, port))
		ethernet.Must(t, err)
		if port == 9 {
			if got := ethernet.Read(t, from); got != "reply" {
				t.Errorf("the pod got %q", got)
			}
			continue
		}
		ethernet.Eventually(t, "the reply in the other zone dropped", func() bool {
			n, err := a.fence.Dropped()
			ethernet.Must(t, err)
			return n > before
		})
	}
}
