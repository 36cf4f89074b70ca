package relay

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/vip"
)

// The address stays on the host throughout, so only the set can decide.
func TestWithoutRouteLookupsTheRelayFollowsTheLease(t *testing.T) {
	ethernet.Both(t, func(t *testing.T, addr netip.Addr) {
		hosts := ethernet.New(t, "gateway", "router")
		gateway, router := hosts["gateway"], hosts["router"]
		gateway.Put(t, addr)
		gateway.Sh(t, "ip link add seg up type veth")
		router.Sh(t, fmt.Sprintf("ip neighbour replace %s dev eth0 lladdr %s", addr, gateway.NS.Link(t, "eth0").HardwareAddr))
		_, h := open(t, gateway, addr)
		r, err := NewRoutedRelay(h)
		ethernet.Must(t, err)
		t.Cleanup(func() { _ = r.Stop() })
		r.held = newHeldAddrs(h)
		layout := Layout{
			VIPs: []Routed{{VIP: vip.VIP{Addr: addr, Routed: true}}}, Device: "seg", SegmentIndex: gateway.NS.Link(t, "seg").Index, Underlays: []string{"eth0"},
		}
		ethernet.Must(t, r.Apply(layout))

		sender, listener := router.UDP(t, router.Self(addr), 0), gateway.UDP(t, addr, 7)
		sent := func() uint64 {
			counts, err := r.Counts()
			ethernet.Must(t, err)
			return counts[addr].Sent
		}
		send := func(text string) {
			_, err := sender.WriteToUDPAddrPort([]byte(text), netip.AddrPortFrom(addr, 7))
			ethernet.Must(t, err)
		}
		relays := func(when string) {
			t.Helper()
			before := sent()
			await.True(t, "a packet is relayed "+when, func() bool { send(""); return sent() > before })
		}
		delivers := func(when string) {
			t.Helper()
			before := sent()
			send(when)
			for sent() == before && ethernet.Read(t, listener) != when {
			}
			if sent() != before {
				t.Fatalf("a packet is relayed %s", when)
			}
		}

		r.SetLeaseEnd(addr, boottime.Now()+time.Hour)
		relays("before the claim")
		ethernet.Must(t, r.StopRelaying(addr))
		delivers("after the claim")
		layout.HealthPort = 8099
		ethernet.Must(t, r.Apply(layout))
		delivers("after the table was replaced")
		r.SetLeaseEnd(addr, boottime.Now()+50*time.Millisecond)
		relays("after the lease")
		r.SetLeaseEnd(addr, boottime.Now()+time.Hour)
		delivers("after a late renewal")
		gateway.Sh(t, "nft list table netdev "+RoutedRelayName)
	})
}
