package status

// Lease is the lease that a gateway promises to holders now.
type Lease struct {
	Seconds float64 `json:"seconds"`
	// Reason is fixed, or with the default timing one of quiet, pauses and no_spare.
	Reason string `json:"reason"`
	// PauseSeconds is the longest recent silence of a voter, with the default timing.
	PauseSeconds float64 `json:"pauseSeconds,omitempty"`
}
