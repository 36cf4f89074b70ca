package election

import (
	"slices"
	"time"
)

// Period is a span of time in which a VIP had one holder, or none, as far as this member of the election knew.
type Period struct {
	Holder string    `json:"holder"` // "": nobody was known to hold
	Term   uint64    `json:"term"`
	Reason string    `json:"reason"` // why the period began
	From   time.Time `json:"from"`
	// To is zero while the period lasts.
	To time.Time `json:"to,omitzero"`
}

// History keeps the last periods of each VIP, as one member saw them. It is not safe
// for use by several goroutines.
type History struct {
	limit   int
	periods map[string][]Period
}

// NewHistory returns a History in which no VIP has a known holder. It keeps at most limit periods of each VIP.
func NewHistory(vips []string, limit int, now time.Time) *History {
	c := &History{limit: limit, periods: make(map[string][]Period, len(vips))}
	for _, vip := range vips {
		c.periods[vip] = []Period{{Reason: "this gateway started", From: now}}
	}
	return c
}

// Enter records a change of a VIP's holder to t.To. A newer election term of the same holder does not start a new period.
func (c *History) Enter(t Transition, now time.Time) {
	periods := c.periods[t.VIP]
	if last := len(periods) - 1; last >= 0 {
		if periods[last].Holder == t.To {
			periods[last].Term = t.Term
			return
		}
		if now.Before(periods[last].From) { // a clock that was set back
			now = periods[last].From
		}
		periods[last].To = now
	}
	periods = append(periods, Period{Holder: t.To, Term: t.Term, Reason: t.Reason, From: now})
	c.periods[t.VIP] = periods[max(0, len(periods)-c.limit):]
}

// Of returns a VIP's periods, the oldest first. The last period is the current one.
func (c *History) Of(vip string) []Period { return slices.Clone(c.periods[vip]) }
