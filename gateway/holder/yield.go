package holder

import (
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/vip"
)

// giveUpFunc returns the callback for a held VIP that the leaseApplier cannot add to this host. The callback calls
// setIneligible, which leaves the VIP to the other gateways for the length of the pause.
//
// If the kernel has merely not answered yet (hangReason), the callback first asks whether another gateway would take the VIP,
// because the other hosts may be just as slow. If none would, this gateway keeps the VIP, and the leaseApplier reports the hang
// again after claimTimeout.
func (e *electionLoop) giveUpFunc(setIneligible func(vip.VIP, string, time.Duration)) func(vip.VIP, string, time.Duration) {
	return func(v vip.VIP, why string, pause time.Duration) {
		if why != hangReason {
			setIneligible(v, why, pause)
			return
		}
		go func() { // the lease applier must not wait
			if e.hasSuccessor(v.Addr) {
				setIneligible(v, why, pause)
			}
		}()
	}
}

// hasSuccessor reports whether another gateway says within claimTimeout that it would hold the VIP.
func (e *electionLoop) hasSuccessor(addr netip.Addr) bool {
	for began := e.now(); e.now()-began < claimTimeout; {
		e.offer(addr) // asks the others whether they would hold the VIP, and binds nobody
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
