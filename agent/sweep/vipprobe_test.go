package sweep

import (
	"context"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// TestVIPProbe asks a former VIP time after time: each letter is a look at which the former one (f)
// or the one of a route (r) answers a ping. They accept TCP (t and T), or else refuse it (x) or are silent.
func TestVIPProbe(t *testing.T) {
	former, current := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.11")
	for _, c := range []struct {
		looks string
		gone  bool
		told  int
	}{
		{"rf rf rf rf", false, 0},
		{"r r", false, 0},
		{"r r r", true, 1},
		{"r r rf r", false, 0},
		{"r r r rf", false, 2},
		{". . . . .", false, 0}, // nobody is reached: the network may let no pings pass
		{"rt rt rt", false, 0},  // the former VIP's holder filters pings, and answers over TCP
		{"r . r . r", true, 1},
		{"rfTx rfTx rfTx", true, 1},       // another host has the address
		{"rfx rfx rfx", false, 0},         // a firewall rejects the port at all VIPs
		{"rfT rfT rfT", false, 0},         // a firewall drops it at the former VIP
		{"rfTx rfTx rfTt rfTx", false, 0}, // a gateway starts
	} {
		t.Run(c.looks, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				looks, told := strings.Fields(c.looks), 0
				begun := time.Now()
				u := NewVIPProbe(func() { told++ }, func(_ context.Context, a netip.Addr) error {
					switch now := looks[time.Since(begun)/pingEvery-1]; {
					case (a == former && strings.Contains(now, "t")) || (a == current && strings.Contains(now, "T")):
						return nil
					case strings.Contains(now, "x"):
						return syscall.ECONNREFUSED
					}
					return os.ErrDeadlineExceeded
				})
				u.answersPing = func(_ context.Context, a netip.Addr) bool {
					now := looks[time.Since(begun)/pingEvery-1]
					return a == former && strings.Contains(now, "f") || a == current && strings.Contains(now, "r")
				}
				policyRoutes := func() []tunnel.PolicyRoute {
					return []tunnel.PolicyRoute{{Remote: tunnel.Remote{VIP: former, Inside: former}}, {Remote: tunnel.Remote{VIP: current, Inside: current}}}
				}
				u.MarkGone(policyRoutes(), []netip.Addr{current})
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(len(looks))*pingEvery+time.Second)
				defer cancel()
				if err := u.Run(ctx); err != nil {
					t.Fatal(err)
				}
				now := policyRoutes()
				u.MarkGone(now, []netip.Addr{current})
				if now[0].Gone != c.gone || now[1].Gone || told != c.told {
					t.Errorf("gone: %t and %t, told %d times; want %t, false and %d", now[0].Gone, now[1].Gone, told, c.gone, c.told)
				}
			})
		})
	}
}

func TestSilentVIPsDelayNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = time.Second
		p := NewVIPProbe(func() {}, func(context.Context, netip.Addr) error { return os.ErrDeadlineExceeded })
		for i := range byte(16) {
			p.former = append(p.former, netip.AddrFrom4([4]byte{192, 0, 2, i}))
			p.current = append(p.current, netip.AddrFrom4([4]byte{198, 51, 100, i}))
		}
		p.answersPing = func(_ context.Context, a netip.Addr) bool {
			if a == p.current[15] {
				return true
			}
			time.Sleep(timeout)
			return false
		}
		began := time.Now()
		p.probe(t.Context())
		if took := time.Since(began); took != timeout || len(p.misses) != 16 {
			t.Errorf("the probe took %v and counted %d misses, want %v and 16", took, len(p.misses), timeout)
		}
	})
}
