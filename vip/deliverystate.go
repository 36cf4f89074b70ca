package vip

import "time"

// CloudState says where the cloud delivers a VIP, as far as one gateway knows.
type CloudState string

// The values of CloudState.
const (
	CloudMoving    CloudState = "moving"    // this gateway holds the VIP, and waits for the cloud
	CloudHere      CloudState = "here"      // the cloud's API says that it delivers here
	CloudSettled   CloudState = "settled"   // this gateway holds the VIP, and the cloud has delivered here for a while
	CloudElsewhere CloudState = "elsewhere" // this gateway is a standby, and the cloud does not deliver here
	CloudUnknown   CloudState = "unknown"   // the last check failed, or none has ended yet
)

// CloudStates lists every CloudState.
var CloudStates = []CloudState{CloudMoving, CloudHere, CloudSettled, CloudElsewhere, CloudUnknown}

// contestedAfter is how often a holder must have found its address elsewhere before the address counts as contested, which means
// that something else assigns it too. Fewer times are normal: a former holder's API call can take effect late.
const contestedAfter = 3

// DeliveryReport tells an operator how moving a cloud VIP to its holder goes. A "run" is one call of the mover, the helper
// program that checks or changes the VIP's assignment through the cloud's API.
type DeliveryReport struct {
	State CloudState
	// Verb (check or move) and Error describe a failed run, and are "" if there is none. If both verbs have failed, they describe
	// the check if that counts as Failing, and otherwise the move.
	Verb  Verb
	Error string
	// Failing is true if that verb has failed more than once in a row, or if this gateway is not eligible for the VIP. A single
	// failure does not count, because any API has one now and then.
	Failing bool
	// WaitedForCloud is how long the holder has waited for the cloud to deliver here. It is 0 during the first half of
	// CloudTimes.GiveUpAfter, the time after which the holder gives the VIP up, because a normal move takes time too.
	WaitedForCloud time.Duration
	// Contradicted is true if packets arrive at another gateway although the API says that they arrive here.
	Contradicted bool
	// TimesFoundElsewhere is how often the holder has lately (within CloudTimes.ReportFor) found the address assigned to another
	// host. It is 0 below contestedAfter.
	TimesFoundElsewhere int
}

// Report returns the state at the given time.
func (d *Delivery) Report(now time.Duration) DeliveryReport {
	r := DeliveryReport{State: d.state()}
	for _, verb := range []Verb{Check, Move} {
		// A failed move is reported only for ReportFor. A gateway that has become a standby runs no further move, so no success
		// would ever clear the failure.
		if f, failed := d.failures[verb]; failed && (verb == Check || now-f.at <= d.times.ReportFor) && !r.Failing {
			r.Verb, r.Error, r.Failing = verb, f.output, f.count > 1 || !d.eligible
		}
	}
	if l := d.lease; l != nil && l.undeliveredSince.olderThan(now, d.times.GiveUpAfter/2) {
		r.WaitedForCloud, r.Contradicted = now-l.undeliveredSince.at, d.answer == Yes
	}
	for _, at := range d.movedAwayAt {
		if now-at <= d.times.ReportFor {
			r.TimesFoundElsewhere++
		}
	}
	if r.TimesFoundElsewhere < contestedAfter {
		r.TimesFoundElsewhere = 0
	}
	return r
}

// state derives the CloudState. d.answer is the result of the last check, or "" before the first, and d.lease is nil on a
// standby.
func (d *Delivery) state() CloudState {
	switch {
	case d.Settled():
		return CloudSettled
	case d.answer == Yes:
		return CloudHere
	case d.lease != nil && (d.answer == "" || d.answer == Elsewhere):
		return CloudMoving
	case d.answer == Elsewhere:
		return CloudElsewhere
	}
	return CloudUnknown
}
