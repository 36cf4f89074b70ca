package chaos

import (
	"slices"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/election"
)

// takeoverTime is what the election, the announcement and the lab's own clients may add to a lease.
const takeoverTime = time.Second

// checkSilence returns a violation if the step's only fault has silenced UDP for longer than the lease and the witnessed stalls.
// TCP backs off, so its silence says little about the failover.
func (r *run) checkSilence(struck time.Time, at map[Role]int) error {
	if !r.now.Single() || slices.Contains(groupKinds, r.now.Faults[0].Kind) { // those move a VIP at their own pace, or not at all
		return nil
	}
	now := time.Now()
	lease := max(election.Profiles[r.Timing].Lease, election.LongestLease(r.Timing))
	limit := lease + takeoverTime + r.witness.Within(struck, now)
	for _, role := range r.now.Reach() {
		t := r.world.talkers[at[role]]
		if t == nil {
			continue
		}
		if silence := longestSilence(t.echo.Since(struck), struck, now); silence > limit {
			return violated("UDP of n%d had no answer for %v, and the lease with the stalls allows %v", t.node, silence, limit)
		}
	}
	return nil
}

// longestSilence returns the longest time without an answer between two moments.
func longestSilence(timeline lab.Timeline, from, to time.Time) (longest time.Duration) {
	for _, e := range timeline.Exchanges {
		if e.Answered.After(from) {
			longest = max(longest, e.Answered.Sub(from))
			from = e.Answered
		}
	}
	return max(longest, to.Sub(from))
}
