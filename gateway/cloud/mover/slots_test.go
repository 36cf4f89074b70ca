package mover

import (
	"context"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestMoversThatHangDoNotHoldUpAnother(t *testing.T) {
	for _, c := range []struct {
		hanging int
		after   time.Duration // since they began to hang
		waits   time.Duration // at most
	}{
		{maxConcurrent, time.Second, slowAfter},
		{3 * maxConcurrent, 5 * runTimeout, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newSlots()
			var all sync.WaitGroup
			defer all.Wait()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var running atomic.Int32
			for i := range c.hanging {
				all.Go(func() {
					for ctx.Err() == nil {
						free, err := s.take(ctx, netip.AddrFrom4([4]byte{192, 0, 2, byte(i)}))
						if err != nil {
							return
						}
						if n := running.Add(1); n > 2*maxConcurrent {
							t.Errorf("%d movers run at once", n)
						}
						time.Sleep(runTimeout)
						running.Add(-1)
						free(true)
					}
				})
			}
			time.Sleep(c.after)
			began := time.Now()
			free, _ := s.take(ctx, anchored.Addr)
			free(false)
			if waited := time.Since(began); waited > c.waits {
				t.Errorf("beside %d movers that hang, another waited for %v", c.hanging, waited)
			}
		})
	}
}
