package layer2

import (
	"net/netip"
	"testing"

	"go.uber.org/goleak"

	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/vip"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var (
	addr = netip.MustParseAddr("192.0.2.10")
	only = []netip.Addr{addr}
	v    = vip.VIP{Addr: addr, Interface: "eth0"}
)

type station struct {
	*ethernet.Station
	*Host
}

func stations(t *testing.T, names ...string) map[string]station {
	t.Helper()
	out := map[string]station{}
	for name, s := range ethernet.New(t, names...) {
		h, err := OpenAt(s.Handle)
		ethernet.Must(t, err)
		t.Cleanup(func() { _ = h.Close() })
		out[name] = station{s, h}
	}
	return out
}

func (s station) interfaceAddr(t *testing.T, v vip.VIP) InterfaceAddr {
	t.Helper()
	interfaceAddrs, err := s.InterfaceAddrs(v)
	ethernet.Must(t, err)
	return interfaceAddrs[0]
}

func nobody(netip.Addr) error { return nil }
