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
	for _, s := range periods {
		endsBy := func(p status.Pause) bool { return !s.To.IsZero() && !s.To.After(p.To) }
		hidden := false // the rest of the period lies within a pause
		for _, p := range pauses {
			if !p.To.After(s.From) || !s.To.IsZero() && !s.To.After(p.From) {
				continue // the pause does not overlap the period
			}
			if s.From.Before(p.From) { // keep the part of the period before the pause
				before := s
				before.To = p.From
				all = append(all, Period{Period: before})
				s.Reason = "this gateway continued"
			}
			// Add the pause, unless it also overlapped the previous period and was added then.
			if len(all) == 0 || !all[len(all)-1].Unknown || !all[len(all)-1].From.Equal(p.From) {
				all = append(all, Period{Period: election.Period{Reason: "this gateway was paused", From: p.From, To: p.To}, Unknown: true})
			}
			if hidden = endsBy(p); hidden {
				break
			}
			s.From = p.To // go on with the part after the pause
		}
		if !hidden {
			all = append(all, Period{Period: s})
		}
	}
	return all
}
