package vip

import (
	"slices"
	"time"
)

// Verb is the argument with which a mover is run. A mover is the helper program that reassigns a VIP through a cloud's API.
type Verb string

// The verbs of a mover.
const (
	Check Verb = "check" // changes nothing
	Move  Verb = "move"  // asks the cloud to deliver the VIP to this host
)

// Answer is the result of one run of a mover.
type Answer string

// The answers of a mover.
const (
	Yes       Answer = "ok"        // check: the cloud delivers here; move: the cloud has accepted the request
	Elsewhere Answer = "elsewhere" // the cloud delivers to another host, or to none
	Unsafe    Answer = "unsafe"    // this host's packets could leave the cloud with another source than the VIP
	Failed    Answer = "failed"    // nothing is known
)

// The exit statuses of a mover, apart from 0 for Yes. Any other means Failed.
const (
	ExitElsewhere = 3
	ExitUnsafe    = 78 // EX_CONFIG of sysexits.h, which a script does not pass on from curl or jq by accident
)

// Delivery is the state machine that makes a cloud deliver one VIP's packets to its holder. It decides when this gateway
// runs the mover, and what follows from the answers. It does no I/O. It never asks to detach the address, because that call
// could land after the next holder's move.
//
// A new holder runs a move, and then checks with growing pauses. It moves again whenever a check answers Elsewhere. Until the
// cloud has followed, packets still arrive at the previous gateway, which forwards ("relays") them to the holder. The delivery is
// "settled" once the checks have answered Yes for CloudTimes.Settle, and nothing was relayed meanwhile. A standby only checks.
//
// All times are of one monotonic clock. A "call" is one run of the mover, and at most one runs at a time. A "lease" is the whole
// time from Hold to Release, in which this gateway is the holder.
type Delivery struct {
	times  CloudTimes
	budget budget // limits the rate of calls

	nextVerb Verb          // of the next call
	nextDue  time.Duration // the time of the next call, if the budget allows it
	pause    time.Duration // the wait that will follow the next call; it doubles each time
	running  Verb          // the verb of the running call; "": none

	answer   Answer // of the last check; "": none since the start, Hold or Release
	eligible bool   // a check has answered Yes or Elsewhere, and no call has answered Unsafe since
	failures map[Verb]failure

	lease    *leaseState // nil on a standby
	stopping bool        // Stop was called
	// drainedAt is the time from which this gateway may stop without losing packets. It is unset while the cloud may still
	// deliver here.
	drainedAt   optionalTime
	movedAwayAt []time.Duration // the recent times at which somebody moved the VIP away from this holder
}

// leaseState is what a holder has learnt about the cloud's delivery during one lease.
type leaseState struct {
	began             time.Duration
	checked           time.Duration // when the last check ended
	everConfirmed     bool          // a check has answered Yes
	settled           bool          // the cloud has delivered here for at least CloudTimes.Settle
	relayedSinceCheck bool          // another gateway has relayed a packet since the last check
	lastRelay         optionalTime  // when another gateway last relayed a packet
	hereSince         optionalTime  // since when the checks have answered Yes, and nothing was relayed
	undeliveredSince  optionalTime  // since when packets may go elsewhere; a Yes without relayed packets clears it
	contradictedSince optionalTime  // when a packet was first relayed although the checks answer Yes
	retryHandoverAt   optionalTime  // when to repeat a handover that has failed
}

// failure counts the calls of one verb that have failed in a row, and has the time and the output of the last one.
type failure struct {
	count  int
	at     time.Duration
	output string
}

// optionalTime is a time that may be unset.
type optionalTime struct {
	at  time.Duration
	set bool
}

// setOnce sets the time to now, unless it is set already.
func (m *optionalTime) setOnce(now time.Duration) {
	if !m.set {
		*m = optionalTime{now, true}
	}
}

func (m optionalTime) olderThan(now, age time.Duration) bool { return m.set && now-m.at >= age }

// NewDelivery returns the Delivery of a standby, whose first check is due now. vips is the number of the gateway's VIPs, which
// share one budget of calls. eligible is true if a check succeeded before the gateway's restart.
func NewDelivery(now time.Duration, times CloudTimes, vips int, eligible bool) *Delivery {
	times.MaxPauseSettled *= time.Duration(vips)
	times.StandbyPause = max(times.StandbyPause, times.MaxPauseSettled)
	return &Delivery{
		times: times, budget: newBudget(now, times.CallInterval, vips),
		nextVerb: Check, nextDue: now, pause: times.FirstPause, eligible: eligible,
		failures: map[Verb]failure{}, drainedAt: optionalTime{now, true},
	}
}

// Hold records that this gateway has become the holder, and schedules a move. The caller must kill a running call, and must not
// report its answer.
func (d *Delivery) Hold(now time.Duration) {
	d.lease = &leaseState{began: now, undeliveredSince: optionalTime{now, true}}
	d.restart(Move, now)
}

// Release ends the lease. The caller must kill a running call, and must not report its answer.
func (d *Delivery) Release(now time.Duration) {
	d.lease = nil
	d.restart(Check, now+d.times.FirstPause)
}

func (d *Delivery) restart(verb Verb, nextDue time.Duration) {
	d.nextVerb, d.nextDue, d.pause, d.running = verb, nextDue, d.times.FirstPause, ""
	d.answer, d.drainedAt = "", optionalTime{}
}

// Stop records that the gateway is stopping. It makes the checks more frequent, because the caller now waits until Drained
// reports a time.
func (d *Delivery) Stop(now time.Duration) {
	d.stopping = true
	if !d.drainedAt.set {
		d.runNoLaterThan(now + d.times.FirstPause)
	}
}

// runNoLaterThan brings the next call forward to nextDue, and restarts the backoff between checks.
func (d *Delivery) runNoLaterThan(nextDue time.Duration) {
	d.nextDue, d.pause = min(d.nextDue, nextDue), d.times.FirstPause
}

// Relayed records that another gateway has received the VIP's packets and forwarded ("relayed") them to this holder. That proves
// that the cloud delivered them elsewhere, whatever its API says.
func (d *Delivery) Relayed(now time.Duration) {
	l := d.lease
	if l == nil {
		return
	}
	if l.settled {
		d.runNoLaterThan(now)
	}
	if l.lastRelay.olderThan(now, d.times.GiveUpAfter) { // nothing was relayed for that long, so this is a new incident
		l.contradictedSince = optionalTime{}
	}
	if d.answer == Yes {
		l.contradictedSince.setOnce(now)
	}
	l.settled, l.relayedSinceCheck, l.lastRelay, l.hereSince = false, true, optionalTime{now, true}, optionalTime{}
	l.undeliveredSince.setOnce(now)
}

// Next returns when the next call is due. While a call runs, ok is false.
func (d *Delivery) Next() (at time.Duration, ok bool) {
	return max(d.nextDue, d.budget.earliestCall(d.nextVerb)), d.running == ""
}

// Start returns the verb to run now, or "". The caller reports the answer with Done.
func (d *Delivery) Start(now time.Duration) Verb {
	if at, ok := d.Next(); !ok || now < at {
		return ""
	}
	d.budget.spend(now)
	d.running = d.nextVerb
	return d.running
}

// Done takes the answer of the running call, and the mover's output.
func (d *Delivery) Done(now time.Duration, answer Answer, output string) {
	verb := d.running
	d.running, d.nextVerb = "", Check
	if verb == Move && answer == Elsewhere { // only a check may answer that
		answer = Failed
	}
	if answer == Failed || answer == Unsafe {
		d.failures[verb] = failure{count: d.failures[verb].count + 1, at: now, output: output}
	} else {
		delete(d.failures, verb)
	}
	// Unsafe ends eligibility. A check that answers Yes or Elsewhere grants it. Any other result leaves it as it is.
	passesCheck := verb == Check && answer != Failed
	d.eligible = answer != Unsafe && (d.eligible || passesCheck)
	if verb == Check && d.checked(now, answer) {
		d.nextVerb, d.nextDue = Move, now
		return
	}
	d.pause = min(d.pause, d.longestPause())
	d.nextDue, d.pause = now+d.pause, 2*d.pause
	if d.lease == nil && d.answer == Elsewhere {
		d.nextDue = now + d.times.StandbyPause
	}
}

// checked records the answer of a check, and reports whether a move must follow.
func (d *Delivery) checked(now time.Duration, answer Answer) (move bool) {
	before, l := d.answer, d.lease
	if d.answer = answer; before != "" && before != answer {
		d.pause = d.times.FirstPause
	}
	if answer == Yes {
		d.drainedAt = optionalTime{}
	}
	// If this is a standby and the cloud delivers elsewhere, it may stop once that has had time to settle.
	if l == nil {
		if answer == Elsewhere {
			d.drainedAt.setOnce(now + d.times.Settle)
		}
		return false
	}
	switch answer {
	case Yes:
		delete(d.failures, Move)
		l.hereSince.setOnce(now)
		l.everConfirmed, l.settled = true, l.hereSince.olderThan(now, d.times.Settle)
		if !l.relayedSinceCheck {
			l.undeliveredSince = optionalTime{}
		}
	case Elsewhere, Unsafe:
		// If the cloud had confirmed this holder, a change to Elsewhere means that somebody has moved the VIP away.
		if l.everConfirmed && before != Elsewhere && answer == Elsewhere {
			d.noteMovedAway(now)
		}
		l.settled, l.hereSince, l.contradictedSince = false, optionalTime{}, optionalTime{}
		l.undeliveredSince.setOnce(now)
	}
	l.relayedSinceCheck, l.checked = false, now
	// If the API does not answer, the address stays where it is. So a failed check leads to a move only if the cloud is not
	// known to deliver here.
	return answer == Elsewhere || answer == Failed && l.undeliveredSince.set
}

// noteMovedAway records that the address was moved away from this holder. It ignores a report within CloudTimes.Settle of the
// lease's start or of the last such record, because the API's reads may be stale for that long.
func (d *Delivery) noteMovedAway(now time.Duration) {
	d.movedAwayAt = slices.DeleteFunc(d.movedAwayAt, func(at time.Duration) bool { return now-at > d.times.ReportFor })
	last := d.lease.began
	if n := len(d.movedAwayAt); n > 0 {
		last = max(last, d.movedAwayAt[n-1])
	}
	if now-last >= d.times.Settle {
		d.movedAwayAt = append(d.movedAwayAt, now)
	}
}

// longestPause returns the limit up to which the pause between checks doubles.
func (d *Delivery) longestPause() time.Duration {
	switch {
	case d.lease != nil && !d.lease.settled, d.stopping:
		return d.times.MaxPauseUnsettled
	case d.lease == nil && d.answer == Yes: // a standby to which the cloud still delivers
		return d.times.StandbyPause
	}
	return d.times.MaxPauseSettled
}

// Settled reports whether this gateway holds the VIP, and the cloud has delivered it here for a while.
func (d *Delivery) Settled() bool { return d.lease != nil && d.lease.settled }

// Eligible reports whether this gateway may hold the VIP. A check that merely fails does not end that, because an
// outage of the API must not leave the VIP without a holder.
func (d *Delivery) Eligible() bool { return d.eligible }

// GiveUp reports whether to hand the VIP over now. It does if one of two states has lasted for CloudTimes.GiveUpAfter:
//   - unconfirmed: the cloud has not moved the VIP to this holder.
//   - contradicted: the checks answer Yes, but packets are still relayed. Another move to this host would change nothing, but a
//     move to the next holder does.
//
// After a true result, GiveUp returns false for another GiveUpAfter.
func (d *Delivery) GiveUp(now time.Duration) bool {
	l := d.lease
	if l == nil || l.retryHandoverAt.set && now < l.retryHandoverAt.at {
		return false
	}
	// The ages are measured up to the last check, and not up to now. Otherwise a holder that merely waits for its budget of
	// calls would hand over, and use up the next gateway's budget too.
	unconfirmed := (!l.everConfirmed || d.answer == Elsewhere) && l.undeliveredSince.olderThan(l.checked, d.times.GiveUpAfter)
	contradicted := d.answer == Yes && l.undeliveredSince.set && l.contradictedSince.olderThan(min(l.lastRelay.at, l.checked), d.times.GiveUpAfter)
	if !unconfirmed && !contradicted {
		return false
	}
	l.retryHandoverAt = optionalTime{now + d.times.GiveUpAfter, true}
	return true
}

// Drained returns the time from which this gateway's node may be shut down without losing packets. While the cloud may still
// deliver here, ok is false.
func (d *Delivery) Drained() (at time.Duration, ok bool) { return d.drainedAt.at, d.drainedAt.set }
