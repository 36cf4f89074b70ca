package tunnel

import "net/netip"

// Pending describes in words how the kernel differs from a Plan: what is wrong with the tunnel device, and the missing ip rules
// and kernel routes.
type Pending struct {
	Device []string `json:"device,omitempty"`
	Rules  []string `json:"rules,omitempty"`
	Routes []string `json:"routes,omitempty"`
}

// Lookup is the route that the kernel chose for a packet.
type Lookup struct {
	Device string     `json:"device"`
	Table  int        `json:"table"`
	Remote netip.Addr `json:"remote,omitzero"` // far end of the tunnel
}
