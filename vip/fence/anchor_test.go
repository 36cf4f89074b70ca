package fence

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/ethernet"
)

func TestAnAnchorIsFencedWithItsVIPButKeepsARPAndDHCP(t *testing.T) {
	s := stations(t, addr, "a", "b")
	a, b := s["a"], s["b"]
	anchor, router := a.Self(addr), b.Self(addr)
	a.fence.SetAnchors(map[netip.Addr]netip.Addr{anchor: addr})
	a.install(t)
	answers := func() bool {
		return strings.Contains(b.Sh(t, "ping -c 1 -W 0.2 "+anchor.String()+" || true"), " 1 received")
	}
	if answers() {
		t.Error("the anchor answers although its VIP is not held")
	}
	if got := b.Sh(t, "ip neigh show "+anchor.String()); !strings.Contains(got, "lladdr") {
		t.Errorf("the anchor does not answer ARP: %q", got)
	}
	if _, err := a.UDP(t, anchor, 1234).WriteToUDPAddrPort([]byte("x"), netip.AddrPortFrom(router, 67)); err == nil {
		t.Error("a packet leaves from the anchor although its VIP is not held")
	}
	client, server := a.UDP(t, anchor, 68), b.UDP(t, router, 67)
	_, err := client.WriteToUDPAddrPort([]byte("request"), netip.AddrPortFrom(router, 67))
	ethernet.Must(t, err)
	_, err = server.WriteToUDPAddrPort([]byte("ack"), netip.AddrPortFrom(anchor, 68))
	ethernet.Must(t, err)
	if request, ack := ethernet.Read(t, server), ethernet.Read(t, client); request != "request" || ack != "ack" {
		t.Errorf("DHCP gets %q and %q", request, ack)
	}
	ethernet.Eventually(t, "the anchor answers while its VIP is held", func() bool { return a.fence.Renew(only, 10*time.Second) == nil && answers() })
}
