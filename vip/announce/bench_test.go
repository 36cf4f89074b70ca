package announce

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/ethernet"
)

// From the call of Claim to the first frame on another host.
func BenchmarkClaim(b *testing.B) {
	s := stations(b, addr, "a", "b")
	a, other := s["a"], s["b"]
	a.install(b)
	ears := other.Hear(b, unix.ETH_P_ARP)
	heard := make(chan time.Time, 64)
	go func() {
		defer close(heard)
		for buf := make([]byte, 64); ; {
			if _, _, err := ears.ReadFrom(buf); err != nil {
				return
			}
			heard <- time.Now()
		}
	}()
	ethernet.Must(b, a.fence.Renew(only, 10*time.Second))
	var took []time.Duration
	for b.Loop() {
		ethernet.Must(b, a.fence.Renew(only, 10*time.Second))
		begun := time.Now()
		ethernet.Must(b, a.say.Claim(v))
		took = append(took, (<-heard).Sub(begun))
		ethernet.Must(b, a.say.Release(v))
		<-heard // the reply that goes with the request
	}
	ethernet.Report(b, took)
	ethernet.Must(b, ears.Close())
	for range heard {
	}
}
