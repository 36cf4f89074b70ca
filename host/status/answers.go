package status

import "net/netip"

// Alone is a gateway's response to `sallyport alone`, the request to hold the VIPs without a quorum.
type Alone struct {
	Gateway  string   `json:"gateway"`
	Voters   []string `json:"voters"`   // the voting gateways that it reaches, itself included
	Replicas int      `json:"replicas"` // the configured number of gateways
	// Alone is false if the gateway has only checked that it could run alone.
	Alone bool `json:"alone"`
}

// Handover is the result of a requested handover.
type Handover struct {
	VIP  netip.Addr `json:"vip"`
	From string     `json:"from"`
	To   string     `json:"to"`
	// Milliseconds is how long packets waited, from the old holder's last packet to the new holder's first.
	Milliseconds float64 `json:"milliseconds"`
	// Uneven is true if the VIPs are now spread unevenly, and the gateways will move one to correct that.
	Uneven bool `json:"uneven,omitempty"`
}
