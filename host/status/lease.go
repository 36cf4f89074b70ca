package status

// Lease is the lease duration that this gateway currently grants to holders.
type Lease struct {
	Seconds float64 `json:"seconds"`
	// Reason explains the duration: "fixed" or, with the default timing, "quiet", "pauses" or "no_spare".
	Reason string `json:"reason"`
	// PauseSeconds is the longest recent gap in a voter's messages, with the default timing.
	PauseSeconds float64 `json:"pauseSeconds,omitempty"`
}
