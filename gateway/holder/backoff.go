package holder

import "time"

const (
	claimRetryMin = 50 * time.Millisecond
	claimRetryMax = time.Second
	// claimTimeout is how long a holder retries a claim, which adds the VIP to its host, before it leaves the VIP to another
	// gateway. The VIP carries no traffic for all that time.
	claimTimeout = time.Second
	// A claim counts as hung after hangLeases times the length of a lease, or after claimTimeout if that is longer.
	hangLeases = 3
	// minIneligible and maxIneligible bound how long a gateway stays ineligible for a VIP that it has failed to add.
	minIneligible = 2 * time.Second
	maxIneligible = time.Minute
)

// claimBackoff tracks the consecutive failures to add one VIP to this host (Announcer.Claim), across leases. It sets the retry
// backoff, and when to leave the VIP to other gateways. All times are of one monotonic clock.
type claimBackoff struct {
	begun         time.Duration // time of the first failure in this lease
	next          time.Duration // earliest time of the next try
	pause         time.Duration // between the last try and the next; 0: none failed on this lease
	ineligibleFor time.Duration // the last result of giveUp
}

// due reports whether to try now.
func (a *claimBackoff) due(now time.Duration) bool { return a.pause == 0 || now >= a.next }

// fail records a failed try. Once claimTimeout has run out, it returns how long this gateway should stay ineligible for the
// VIP, longer each time. Before that it returns 0.
func (a *claimBackoff) fail(now time.Duration) (ineligibleFor time.Duration) {
	if a.pause == 0 {
		a.begun, a.pause = now, claimRetryMin
	} else {
		a.pause = min(2*a.pause, claimRetryMax)
	}
	a.next = now + a.pause
	return a.giveUpIfOverdue(now)
}

// hang records that a try which began at since has not returned. Its result is like that of fail.
func (a *claimBackoff) hang(now, since time.Duration) (ineligibleFor time.Duration) {
	if a.pause == 0 {
		a.begun, a.pause = since, claimRetryMin
	}
	return a.giveUpIfOverdue(now)
}

func (a *claimBackoff) giveUpIfOverdue(now time.Duration) time.Duration {
	if now-a.begun < claimTimeout {
		return 0
	}
	return a.giveUp(now)
}

// giveUp returns how long this gateway should stay ineligible for the VIP. The time doubles with each call, up to maxIneligible.
func (a *claimBackoff) giveUp(now time.Duration) time.Duration {
	a.begun = now // report only once, though the lease may take a moment to end
	a.ineligibleFor = min(max(minIneligible, 2*a.ineligibleFor), maxIneligible)
	return a.ineligibleFor
}

// endLease resets the retry pause, so that the next lease begins with an immediate try.
func (a *claimBackoff) endLease() { a.pause = 0 }
