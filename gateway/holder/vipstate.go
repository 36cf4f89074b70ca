package holder

import (
	"errors"
	"time"

	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/fence"
)

// vipState is the leaseApplier's state of one VIP. The leaseApplier turns the election's leases into kernel state, in two parts:
//
//   - It renews the fence. The fence is the nftables rules that drop the VIP's packets, except while a lease keeps it "open".
//   - It claims the VIP: it adds the address to an interface, and announces it.
//
// All times are of CLOCK_BOOTTIME.
type vipState struct {
	vip            vip.VIP
	leaseEnd       time.Duration // end of the lease; 0: no lease
	leaseLength    time.Duration // length of the last lease
	fenceOpenUntil time.Duration // when the fence closes

	renewErr error // why renewing the fence fails; nil while it works
	// giveUpAt is when to give the VIP up if renewing the fence still fails.
	giveUpAt      time.Duration
	renewFailures claimBackoff // lengthens the pause each time that renewErr makes this gateway give the VIP up

	claimed     bool // the address is in place, perhaps partly, and must be removed after the lease
	mustReclaim bool // claim again, because the address or its announcement may have been lost
	// withdrawn is true while a handover has removed the address, although the lease continues.
	withdrawn bool
	withheld  bool          // the last claim did not add the address, because another host may have it
	warnAfter time.Duration // no further warning about a removed address before this time
	// busy is true while the address is being added or removed.
	busy bool
	// busySince is when that change began, for detecting a hang. It is set to the current time whenever another VIP's change
	// ends, because this change may only have been queued behind that one.
	busySince    time.Duration
	claimError   string        // why the last claim failed
	claimRetries *claimBackoff // when to retry or give up; nil unless the last claim failed or hangs
}

// noteRenewal records the result of renewing the fence up to leaseEnd. It reports whether that is the first failure in a row.
func (p *vipState) noteRenewal(now, leaseEnd time.Duration, err error) (newError bool) {
	switch {
	case err == nil:
		// While the fence was closed, another gateway may have announced the VIP. This host's agent may also have removed the
		// address, because it takes a closed fence for the sign of a dead gateway (layer2.Reaper).
		wasClosed := p.renewErr != nil || p.fenceOpenUntil <= now
		p.mustReclaim = p.mustReclaim || (p.claimed && wasClosed)
		p.fenceOpenUntil, p.renewErr, p.renewFailures = leaseEnd, nil, claimBackoff{}
	case errors.Is(err, fence.ErrTooLate): // no failure: the lease was about to end anyway
	case p.renewErr == nil:
		// The first failure. Keep trying until this lease ends, because no other gateway could hold the VIP before then.
		p.renewErr, p.giveUpAt = err, leaseEnd
		return true
	default:
		p.renewErr = err
	}
	return false
}

// mustGiveUp decides whether to leave the VIP to another gateway although the lease continues. That is needed if renewing the
// fence keeps failing, or if a change of the address hangs. pause is how long to stay ineligible, or 0 to keep the VIP.
func (p *vipState) mustGiveUp(now time.Duration) (why string, pause time.Duration) {
	if p.leaseEnd <= now {
		p.renewErr = nil
		if p.claimRetries != nil {
			p.claimRetries.endLease()
		}
		return "", 0
	}
	if p.renewErr != nil && now >= p.giveUpAt {
		p.giveUpAt = now + claimTimeout // the lease takes a moment to end: do not give up twice
		return p.renewErr.Error(), p.renewFailures.giveUp(now)
	}
	if p.hangs(now) {
		if p.claimRetries == nil {
			p.claimRetries = &claimBackoff{}
		}
		return hangReason, p.claimRetries.hang(now, p.busySince)
	}
	return "", 0
}

// hangs reports whether a change of the address is overdue. The timeout grows with the lease, because an operator who chose a
// long lease expects long stalls.
func (p *vipState) hangs(now time.Duration) bool {
	return p.busy && now-p.busySince >= max(claimTimeout, hangLeases*p.leaseLength)
}

const hangReason = "the kernel has not answered a request to add or remove the VIP for a second or more (rtnetlink): check this host's kernel log"

// wantsClaim reports whether the address should be put in place now. That needs an open fence, because a closed one would drop
// the announcement. A claim is then due if it is the first, if mustReclaim asks for it, or if it is time for a retry.
func (p *vipState) wantsClaim(now time.Duration) bool {
	if p.leaseEnd <= now || p.fenceOpenUntil <= now {
		return false
	}
	isRetryDue := p.claimRetries != nil && p.claimRetries.due(now)
	return !p.claimed || p.mustReclaim || isRetryDue
}

// settled reports whether the VIP is leased and in place, and nothing is failing or in progress.
func (p *vipState) settled(now time.Duration) bool {
	isInPlace := p.leaseEnd > now && p.claimed && !p.mustReclaim
	isQuiet := !p.busy && p.renewErr == nil && p.claimRetries == nil
	return isInPlace && isQuiet
}

// shouldWarn reports whether to log now that another program removed the address. It returns true at most once per
// vip.DefendInterval.
func (p *vipState) shouldWarn(now time.Duration) bool {
	if now < p.warnAfter {
		return false
	}
	p.warnAfter = now + vip.DefendInterval
	return true
}

// beginAddrChange marks the start of a change to the address. The VIP counts as claimed even if the change fails half way, so
// that the part that succeeded is undone later.
func (p *vipState) beginAddrChange(now time.Duration) {
	p.busy, p.busySince, p.claimed, p.mustReclaim, p.withdrawn = true, now, true, false, false
}

// noteClaim records the result of a claim. It returns whether the error is a new one, whether the claim succeeded after
// failures, and how long to leave the VIP to other gateways.
func (p *vipState) noteClaim(now time.Duration, err error) (newError, recovered bool, pause time.Duration) {
	p.busy = false
	p.withheld = errors.Is(err, ErrWithheld)
	if err == nil || p.withheld {
		recovered = p.claimRetries != nil
		p.claimRetries, p.claimError = nil, ""
		return false, recovered, 0
	}
	newError = p.claimError != err.Error()
	p.claimError = err.Error()
	if p.claimRetries == nil {
		p.claimRetries = &claimBackoff{}
	}
	return newError, false, p.claimRetries.fail(now)
}

// failureReason returns why the VIP is leased but not in place, or "".
func (p *vipState) failureReason(now time.Duration) string {
	switch {
	case p.renewErr != nil:
		return p.renewErr.Error()
	case p.claimError != "":
		return p.claimError
	case p.leaseEnd > now && p.hangs(now):
		return hangReason
	}
	return ""
}
