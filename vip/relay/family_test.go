package relay

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/internal/segment"
	"github.com/sallyport/sallyport/vip"
)

func TestABrokenInterfaceTakesTheRelayFromItsOwnVIPOnly(t *testing.T) {
	s := segment.New(t, "a")["a"]
	s.Sh(t, "ip link add bare up type veth")
	healthy := vip.VIP{Addr: netip.MustParseAddr("192.0.2.10"), Interface: "eth0"}
	missing := vip.VIP{Addr: netip.MustParseAddr("198.51.100.10"), Interface: "out0"}
	unnumbered := vip.VIP{Addr: netip.MustParseAddr("203.0.113.10"), Interface: "bare"}
	_, h := open(t, s, healthy.Addr)
	r, err := New(h, []vip.VIP{missing, healthy, unnumbered}, 4793, slog.New(slog.DiscardHandler))
	segment.Must(t, err)
	defer r.Stop()
	segment.Must(t, r.Up(t.Context(), healthy.Addr, nil))
	if rules := s.Sh(t, "nft list table netdev sally_relay"); !strings.Contains(rules, "ip daddr 192.0.2.10") {
		t.Errorf("the relay is\n%s", rules)
	}
	for _, v := range []vip.VIP{missing, unnumbered} {
		if err := r.Up(t.Context(), v.Addr, nil); err == nil || !strings.Contains(err.Error(), v.Interface) {
			t.Errorf("the relay of the VIP on %s: %v", v.Interface, err)
		}
	}
}
