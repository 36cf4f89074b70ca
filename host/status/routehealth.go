package status

import "net/netip"

// RouteHealth is what a gateway has seen of whether a route works.
type RouteHealth struct {
	// Ready is the status of the EgressRoute's condition Ready, such as "True", and Reason is that condition's reason. Both are
	// "" if another gateway holds the route's first VIP, because that gateway reports them.
	Ready  string `json:"ready,omitempty"`
	Reason string `json:"reason,omitempty"`
	// Partner is PartnerOK, PartnerFailing, or "" if this gateway has lately seen no new TCP connection of the route.
	Partner  string           `json:"partner,omitempty"`
	Failing  []FailingPartner `json:"failing,omitempty"`
	Connects Connects         `json:"connects,omitzero"`
}

// The values of RouteHealth.Partner.
const (
	PartnerOK      = "ok"
	PartnerFailing = "failing"
)

// FailingPartner is a route's destination (a CIDR or a hostname) that has stopped answering connections from an egress IP.
type FailingPartner struct {
	Destination string     `json:"destination"`
	Source      netip.Addr `json:"source"`
}

// Connects counts the TCP connections that a route's pods have begun through this gateway.
type Connects struct {
	Tried    uint64 `json:"tried"`
	Answered uint64 `json:"answered"`
}

// Plus returns the sum with further connections.
func (c Connects) Plus(tried, answered int) Connects {
	return Connects{Tried: c.Tried + uint64(tried), Answered: c.Answered + uint64(answered)}
}
