package status

import (
	"net/netip"

	"github.com/sallyport/sallyport/snat"
)

// Ports counts a VIP's source ports that are in use towards one destination, for SNAT. If the VIP has several port ranges, the
// numbers are those of the fullest.
type Ports struct {
	Destination string `json:"destination"` // ADDRESS:PORT/PROTOCOL
	Used        int    `json:"used"`
	Usable      int    `json:"usable"`
	TimeWait    int    `json:"timeWait"` // the part of Used that closed TCP connections still hold
	// Source is set if these are not the ports of the VIP itself, but of an address in its block: a CIDR of further egress IPs
	// that move with the VIP.
	Source netip.Addr `json:"source,omitzero"`
}

// NewPorts converts a count to the form that a status has.
func NewPorts(u snat.PortUse) *Ports {
	return &Ports{Destination: u.String(), Used: u.Used, Usable: u.Usable, TimeWait: u.TimeWait, Source: u.Source}
}

// PortUse is Ports with a forecast.
type PortUse struct {
	Ports
	// GrowthPerSecond is the growth over the last minutes. It is negative while ports become free.
	GrowthPerSecond float64 `json:"growthPerSecond"`
	// ExhaustedInSeconds is when no port will be free at this growth; nil: never.
	ExhaustedInSeconds *float64 `json:"exhaustedInSeconds,omitempty"`
}

// NewPortUse converts a forecast to the form that a status has.
func NewPortUse(f snat.Forecast) PortUse {
	u := PortUse{Ports: *NewPorts(f.PortUse), GrowthPerSecond: f.Growth}
	if f.Left != snat.Never {
		left := f.Left.Seconds()
		u.ExhaustedInSeconds = &left
	}
	return u
}
