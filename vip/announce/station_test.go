package announce

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/fence"
	"github.com/sallyport/sallyport/vip/layer2"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var (
	addr = netip.MustParseAddr("192.0.2.10")
	only = []netip.Addr{addr}
	v    = vip.VIP{Addr: addr, Interface: "eth0"}
)

type station struct {
	*ethernet.Station
	*layer2.Host
	addr  netip.Addr
	fence *fence.Fence
	say   *Announcer
}

func stations(t testing.TB, addr netip.Addr, names ...string) map[string]station {
	t.Helper()
	out := map[string]station{}
	for name, s := range ethernet.New(t, names...) {
		out[name] = station{Station: s, addr: addr}.open(t)
	}
	return out
}

// open gives a process of its own on the station.
func (s station) open(t testing.TB) station {
	t.Helper()
	var err error
	s.Host, err = layer2.OpenAt(s.Handle)
	ethernet.Must(t, err)
	s.fence, err = fence.New(s.Host)
	ethernet.Must(t, err)
	s.say = New(s.Host, s.fence, slog.New(slog.DiscardHandler))
	t.Cleanup(func() {
		s.say.Close()
		_ = s.fence.Stop()
		_ = s.Close()
	})
	return s
}

func (s station) install(t testing.TB) {
	t.Helper()
	ethernet.Must(t, s.fence.Install(t.Context(), []netip.Addr{s.addr}, 10*time.Second))
	ethernet.Must(t, s.fence.Guard(t.Context(), "eth0"))
}

// asks is who answers for the VIP on the wire, by MAC; "" for nobody.
func (s station) asks(t testing.TB) string {
	t.Helper()
	got, answered, err := s.Probe(context.Background(), vip.VIP{Addr: s.addr, Interface: "eth0"}, 150*time.Millisecond)
	ethernet.Must(t, err)
	if !answered {
		return ""
	}
	return got.MAC.String()
}
