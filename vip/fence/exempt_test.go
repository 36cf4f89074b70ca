package fence

import (
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/ethernet"
)

// What another host sends to pods of this one is forwarded here.
func TestASparedAddressIsNotFenced(t *testing.T) {
	s := stations(t, addr, "a", "b")
	a, b := s["a"], s["b"]
	a.install(t)
	b.Sh(t, "ip addr add 192.0.2.10/32 dev eth0; ip route add 198.51.100.0/24 via 192.0.2.1 src 192.0.2.10")
	a.Sh(t, `sysctl -qw net.ipv6.conf.all.disable_ipv6=1 net.ipv6.conf.default.disable_ipv6=1 net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.eth0.rp_filter=0
ip link add pod type veth peer name far && ip link set pod up && ip link set far up && ip addr add 198.51.100.1/24 dev pod && ip neigh add 198.51.100.9 lladdr 02:00:00:00:00:01 dev pod`)
	sent := func() uint64 { return a.NS.Link(t, "pod").Statistics.TxPackets }
	arrives := func() bool {
		before := sent()
		b.Sh(t, "ping -c 1 -W 0.1 198.51.100.9 || true")
		return sent() != before
	}
	if arrives() {
		t.Error("a VIP's packets leave, though it is not held here")
	}
	ethernet.Must(t, a.fence.SetExempt(addr, true))
	if !arrives() {
		t.Error("another host's packets are dropped")
	}
	ethernet.Must(t, a.fence.Install(t.Context(), only, time.Second))
	if !arrives() {
		t.Error("another host's packets are dropped by a fence that was put up anew")
	}
	ethernet.Must(t, a.fence.SetExempt(addr, false))
	if arrives() {
		t.Error("it is a VIP again, and not fenced")
	}
}
