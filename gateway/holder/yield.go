package holder

import (
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/vip"
)

// yield leaves a VIP that the lease applier cannot put in place to the other gateways. A kernel that is only slow may be as slow
// on the other hosts, so the last eligible gateway keeps the VIP. The lease applier reports a hang again after claimPatience.
func (e *electionLoop) yield(bar func(vip.VIP, string, time.Duration)) func(vip.VIP, string, time.Duration) {
	return func(v vip.VIP, why string, pause time.Duration) {
		if why != hangReason {
			bar(v, why, pause)
			return
		}
		go func() { // the lease applier must not wait
			if e.hasSuccessor(v.Addr) {
				bar(v, why, pause)
			}
		}()
	}
}

// hasSuccessor reports whether another gateway says within claimPatience that it would hold the VIP.
func (e *electionLoop) hasSuccessor(addr netip.Addr) bool {
	for began := e.now(); e.now()-began < claimPatience; {
		e.offer(addr)
		select {
		case <-e.ended:
			return false
		case <-time.After(claimRetryMin):
		}
		if len(e.accepted(addr, began)) > 0 {
			return true
		}
	}
	return false
}
