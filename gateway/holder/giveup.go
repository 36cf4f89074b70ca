package holder

import (
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/vip"
)

// giveUpFunc returns the function that gives up a VIP whose lease this gateway has won, but which it cannot use on its host. Its
// caller is the leaseApplier, which adds the VIPs' addresses to the host. The function calls setIneligible, which leaves the VIP to
// the other gateways for the duration pause.
//
// There is one exception: a request to add or remove the address has not failed, but hangs in the kernel (hangReason). The other
// hosts may be just as slow, so the function first asks whether another gateway would take the VIP. If none would, this gateway
// keeps the VIP, and the leaseApplier calls the function again after claimTimeout.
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
