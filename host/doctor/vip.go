package doctor

import (
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/host/status"
)

// VIP is the part of a status.VIP that the checks need. Its fields are documented in package status. Older releases read and
// write this JSON form, so it must not change.
type VIP struct {
	Addr           netip.Addr `json:"addr"`
	Interface      string     `json:"interface"`
	Holder         string     `json:"holder"`
	Held           bool       `json:"held"`
	Voters         int        `json:"voters"`   // how many gateways this one reaches, itself included
	Replicas       int        `json:"replicas"` // how many gateways vote, reachable or not
	WhyIneligible  string     `json:"barred,omitempty"`
	Nodes          string     `json:"nodes,omitempty"` // the nodes that may hold the VIP, as text
	ExcludedByNode bool       `json:"excluded,omitempty"`
	Impaired       []string   `json:"impaired,omitempty"`
	Replicated     bool       `json:"replicated"` // conntrack replication is on
	Standbys       []Standby  `json:"standbys,omitempty"`
}

// Standby is a standby as the VIP's holder sees it.
type Standby struct {
	Name   string        `json:"name"`
	InSync bool          `json:"inStep"`
	Lag    time.Duration `json:"lagNanoseconds"`
}

// VIPFromStatus converts a gateway's record of a VIP to the form that the checks use.
func VIPFromStatus(v status.VIP) VIP {
	out := VIP{
		Addr: v.Addr, Interface: v.Interface, Holder: v.Holder, Held: v.Held, Voters: len(v.Voters), Replicas: v.Replicas,
		WhyIneligible: v.WhyIneligible, Nodes: v.Nodes.String(),
		ExcludedByNode: v.ExcludedByNode, Impaired: v.Impaired, Replicated: v.Replication != nil,
	}
	if v.Replication != nil {
		for _, s := range v.Replication.Standbys {
			caughtUp := s.InSync || s.AwaitsHolder
			out.Standbys = append(out.Standbys, Standby{
				Name: s.Name, InSync: caughtUp, Lag: time.Duration(s.LagSeconds * float64(time.Second)),
			})
		}
	}
	return out
}
