package relay

import (
	"log/slog"
	"net/netip"
	"testing"

	"go.uber.org/goleak"

	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const tunnel = 4793

// open gives a relay of the VIP on the station.
func open(t *testing.T, s *ethernet.Station, addr netip.Addr) (*Relay, *layer2.Host) {
	t.Helper()
	h, err := layer2.OpenAt(s.Handle)
	ethernet.Must(t, err)
	t.Cleanup(func() { _ = h.Close() })
	r, err := New(h, []vip.VIP{{Addr: addr, Interface: "eth0"}}, tunnel, slog.New(slog.DiscardHandler))
	ethernet.Must(t, err)
	t.Cleanup(func() { _ = r.Stop() })
	return r, h
}

// settings of the VIP's neighbours, under /proc/sys/net.
func settings(addr netip.Addr) string {
	if addr.Is4() {
		return "ipv4/neigh/eth0/"
	}
	return "ipv6/neigh/eth0/"
}
