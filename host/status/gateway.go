package status

import (
	"net/netip"
	"time"
)

// Gateway is a voting gateway, alive or not, as one gateway knows it.
type Gateway struct {
	Name string     `json:"name"`           // its address, if it has never answered and has no name in --members
	Node string     `json:"node,omitempty"` // "" when it is not known
	Addr netip.Addr `json:"-"`              // zero when it is not known
}

// Pause is a period in which a gateway did not run, so that it cannot tell who held the VIPs then.
type Pause struct{ From, To time.Time }
