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

// contestedAfter is the threshold for reporting that something else keeps assigning the VIP to another host. The holder must have
// found the VIP elsewhere this many times. Fewer times are normal: a former holder's API call can take effect late.
const contestedAfter = 3

// DeliveryReport tells an operator whether the cloud delivers a VIP to its holder. The gateway talks to the cloud's API through a
// helper program, the mover. Each run of the mover has a verb: Check asks where the VIP is assigned, and Move assigns it to this
// host.
type DeliveryReport struct {
	State CloudState
	// Verb and Error describe a failed run, and are "" if there is none. If both verbs have failed, a Failing check is reported,
	// and otherwise the move.
	Verb  Verb
	Error string
	// Failing is true if the failure is serious. Any API fails now and then, so that takes two failures of Verb in a row. One is
	// enough if this gateway is not eligible for the VIP anyway, as before its first successful check.
	Failing bool
	// WaitedForCloud is how long the holder has waited for the cloud to deliver here. The holder gives the VIP up after
	// CloudTimes.GiveUpAfter. For the first half of that time WaitedForCloud stays 0, because a normal move takes time too.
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
		f, failed := d.failures[verb]
		isCurrent := verb == Check || now-f.at <= d.times.ReportFor
		if failed && isCurrent && !r.Failing {
			r.Verb, r.Error, r.Failing = verb, f.output, f.count > 1 || !d.eligible
		}
	}
	if l := d.lease; l != nil && l.undeliveredSince.olderThan(now, d.times.GiveUpAfter/2) {
		r.WaitedForCloud, r.Contradicted = now-l.undeliveredSince.at, d.answer == Yes // Yes: the last check said "assigned here"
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

// state derives the CloudState. d.lease is nil on a standby. d.answer is the result of the last check: Yes if the VIP is assigned
// here, and "" if there has been no check yet.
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
