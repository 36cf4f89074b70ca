package holder

import (
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sallyport/sallyport/vip"
)

// slowHost claims one VIP at a time, as an announcer does.
type slowHost struct {
	turn  chan struct{}
	takes time.Duration
}

func (h slowHost) Claim(vip.VIP) error {
	h.turn <- struct{}{}
	time.Sleep(h.takes)
	<-h.turn
	return nil
}

func (slowHost) Release(vip.VIP) error                        { return nil }
func (slowHost) RenewUntil([]netip.Addr, time.Duration) error { return nil }
func (slowHost) Close([]netip.Addr) error                     { return nil }

func TestOnlyAVIPsOwnOverdueClaimBarsIt(t *testing.T) {
	for name, c := range map[string]struct {
		vips         byte
		lease, takes time.Duration
		barred       bool
	}{
		"eight slow claims in a row":  {vips: 8, lease: 100 * time.Millisecond, takes: 700 * time.Millisecond},
		"a claim of two long leases":  {vips: 1, lease: time.Second, takes: 2 * time.Second},
		"a claim of four long leases": {vips: 1, lease: time.Second, takes: 4 * time.Second, barred: true},
		"a claim of two seconds":      {vips: 1, lease: 100 * time.Millisecond, takes: 2 * time.Second, barred: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				now := func() time.Duration { return time.Hour + time.Since(began) }
				host := slowHost{turn: make(chan struct{}, 1), takes: c.takes}
				k := newLeaseApplier(host, host, now, slog.New(slog.DiscardHandler))
				barred := false
				k.giveUp = func(vip.VIP, string, time.Duration) { barred = true }
				for ; time.Since(began) < 10*time.Second; time.Sleep(c.lease / 5) {
					for i := range c.vips {
						k.lease(vip.VIP{Addr: netip.AddrFrom4([4]byte{192, 0, 2, 10 + i})}, now()+c.lease)
					}
					k.reconcile()
				}
				k.jobs.Wait()
				if barred != c.barred {
					t.Errorf("barred: %t, want %t", barred, c.barred)
				}
			})
		})
	}
}
