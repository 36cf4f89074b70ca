package status

// Lease is the time for which this gateway currently grants a VIP to its holder, in the gateways' leader election.
type Lease struct {
	Seconds float64 `json:"seconds"`
	// Reason explains the duration. It is "fixed" or, with the default timing, which adapts the lease:
	//   - "quiet": no gateway has paused lately, so the lease is the shortest;
	//   - "pauses": a running gateway was silent for a while, so the lease is longer;
	//   - "no_spare": too few gateways are up to elect another holder, so the lease is the longest.
	Reason string `json:"reason"`
	// PauseSeconds is the longest recent gap in a voter's messages, with the default timing.
	PauseSeconds float64 `json:"pauseSeconds,omitempty"`
}
