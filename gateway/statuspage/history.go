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

// history returns the periods with this gateway's pauses cut out and marked as unknown. A gateway dates a change when it
// notices it, which is too late after a pause. The pauses must be in order, and must not overlap.
func history(periods []election.Period, pauses []status.Pause) []Period {
	all := make([]Period, 0, len(periods))
	for _, s := range periods {
		endsBy := func(p status.Pause) bool { return !s.To.IsZero() && !s.To.After(p.To) }
		hidden := false
		for _, p := range pauses {
			if !p.To.After(s.From) || !s.To.IsZero() && !s.To.After(p.From) {
				continue
			}
			if s.From.Before(p.From) {
				before := s
				before.To = p.From
				all = append(all, Period{Period: before})
				s.Reason = "this gateway continued"
			}
			if len(all) == 0 || !all[len(all)-1].Unknown || !all[len(all)-1].From.Equal(p.From) {
				all = append(all, Period{Period: election.Period{Reason: "this gateway was paused", From: p.From, To: p.To}, Unknown: true})
			}
			if hidden = endsBy(p); hidden {
				break
			}
			s.From = p.To
		}
		if !hidden {
			all = append(all, Period{Period: s})
		}
	}
	return all
}
