package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/witness"
	"github.com/sallyport/sallyport/election"
)

// patienceOf is for how long a holder can be kept from a processor before its lease ends.
func patienceOf(t election.Timing) time.Duration {
	return (t.Span() - t.Heartbeat).Round(time.Millisecond)
}

// standstill is a time in which a processor ran nothing that it was asked for.
type standstill struct {
	Ended time.Time
	Took  time.Duration
}

// standstills are those that cost a lease of fast, or any other's.
type standstills []standstill

// shadow is when an election would have come of it: the lease may have ended first, and the next
// candidate be slow.
func (s standstill) shadow() (from, to time.Time) {
	return s.Ended.Add(-s.Took), s.Ended.Add(time.Second)
}

// explain tells whether an election came of one longer than that.
func (all standstills) explain(elected time.Time, longer time.Duration) bool {
	return slices.ContainsFunc(all, func(s standstill) bool {
		from, to := s.shadow()
		return s.Took > longer && elected.After(from) && elected.Before(to)
	})
}

// explained is for how much of the time any election would have come of one longer than that.
func (all standstills) explained(longer time.Duration) (sum time.Duration) {
	byStart := slices.SortedFunc(slices.Values(all), func(a, b standstill) int {
		from, _ := a.shadow()
		other, _ := b.shadow()
		return from.Compare(other)
	})
	var until time.Time
	for _, s := range byStart {
		from, to := s.shadow()
		if s.Took <= longer || !to.After(until) {
			continue
		}
		if from.Before(until) {
			from = until
		}
		sum += to.Sub(from)
		until = to
	}
	return sum
}

func (all standstills) longest() (most time.Duration) {
	for _, s := range all {
		most = max(most, s.Took)
	}
	return most
}

// standstillsTitle is of what String gives.
const standstillsTitle = "stalls of the machine / the longest, ms"

func (all standstills) String() string {
	return fmt.Sprintf("%d / %.0f", len(all), 1e3*all.longest().Seconds())
}

// within is the longest that the machine stood still during a gap.
func (all standstills) within(g lab.Gap) (most time.Duration) {
	for _, s := range all {
		from, to := s.Ended.Add(-s.Took), s.Ended
		if from.Before(g.From) {
			from = g.From
		}
		if to.After(g.To) {
			to = g.To
		}
		most = max(most, to.Sub(from))
	}
	return most
}

// witnessed are the standstills so far that would cost a lease of fast.
func witnessed(w *witness.W) (seen standstills) {
	for _, s := range w.Standstills() {
		if s.Took() > patienceOf(election.Profiles["fast"]) {
			seen = append(seen, standstill{Ended: s.To, Took: s.Took()})
		}
	}
	return seen
}
