package status

// Lease is the time for which this gateway currently grants a VIP to its holder, in the gateways' leader election.
type Lease struct {
	Seconds float64 `json:"seconds"`
	// Reason explains the duration. It is "fixed" or, with the default timing, which adapts the lease:
	//   - "quiet": no pause has cost a lease lately, so the lease is the shortest;
	//   - "pauses": a pause has left a VIP without a holder, so the lease is longer;
	//   - "no_spare": too few gateways are up to elect another holder, so the lease is the longest.
	Reason string `json:"reason"`
	// PauseSeconds is the longest recent pause that has cost a lease, with the default timing.
	PauseSeconds float64 `json:"pauseSeconds,omitempty"`
}
