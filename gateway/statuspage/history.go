package statuspage

import (
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host/status"
)

// Period is one entry of a VIP's history on the status page: a time in which the VIP had one holder, or none.
type Period struct {
	election.Period

	Unknown bool `json:"unknown,omitempty"` // this gateway's process was stalled, so it cannot tell
}

// history returns the periods with this gateway's pauses cut out and marked as unknown. A pause is a time in which the process
// was stalled. A gateway dates a change of the holder when it notices it, so it cannot know who held the VIP during a pause.
// The pauses must be in order, and must not overlap. A period's To is zero while the period lasts.
func history(periods []election.Period, pauses []status.Pause) []Period {
	all := make([]Period, 0, len(periods))
	for _, period := range periods {
		endsDuring := func(pause status.Pause) bool { return !period.To.IsZero() && !period.To.After(pause.To) }
		hidden := false // the rest of the period lies within a pause
		for _, pause := range pauses {
			if !pause.To.After(period.From) || !period.To.IsZero() && !period.To.After(pause.From) {
				continue // the pause does not overlap the period
			}
			if period.From.Before(pause.From) { // keep the part of the period before the pause
				before := period
				before.To = pause.From
				all = append(all, Period{Period: before})
				period.Reason = "this gateway continued"
			}
			// Add the pause, unless it also overlapped the previous period and was added then.
			if len(all) == 0 || !all[len(all)-1].Unknown || !all[len(all)-1].From.Equal(pause.From) {
				all = append(all, Period{
					Period: election.Period{Reason: "this gateway was paused", From: pause.From, To: pause.To}, Unknown: true,
				})
			}
			if hidden = endsDuring(pause); hidden {
				break
			}
			period.From = pause.To // go on with the part after the pause
		}
		if !hidden {
			all = append(all, Period{Period: period})
		}
	}
	return all
}
