package layer2

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sallyport/sallyport/vip"
)

// The announcements of 30 VIPs are due at the same moment, and the requests to next hops use all their ticks.
func TestThirtyVIPsStayBelowTheLimitOfARPInspection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newARPLimiter()
		var mu sync.Mutex
		var frames []time.Time
		send := func() {
			mu.Lock()
			defer mu.Unlock()
			p.recordFrame()
			frames = append(frames, time.Now())
		}
		var senders sync.WaitGroup
		for range 30 {
			senders.Go(func() { p.waitAndSend(t.Context(), AnnouncementFrames, func() { send(); send() }) })
		}
		for range vip.Repeat / vip.ProbeTick {
			time.Sleep(vip.ProbeTick)
			send()
		}
		if got, want := len(frames), 60+int(vip.Repeat/vip.ProbeTick); got != want {
			t.Errorf("%d of %d frames were sent before the next announcements are due", got, want)
		}
		senders.Wait()
		for i := 14; i < len(frames); i++ {
			if took := frames[i].Sub(frames[i-14]); took < time.Second {
				t.Fatalf("15 frames within %v", took)
			}
		}
	})
}
