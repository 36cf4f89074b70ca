package audit

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// Group is what the connections of a Row have in common.
type Group struct {
	Route     string     `json:"route"`
	Namespace string     `json:"namespace"`
	VIP       netip.Addr `json:"vip"`
	// Destination is zero in a catch-all Row, which counts the new destinations once the Summary has maxRows rows.
	Destination     netip.Addr `json:"destination,omitzero"`
	DestinationPort uint16     `json:"destinationPort,omitempty"` // 0 for inbound connections: clients use any port
	Protocol        string     `json:"protocol,omitempty"`
	Callback        bool       `json:"callback,omitempty"` // the connections are inbound
}

// Row counts the connections of a Group, with their earliest and latest time on record.
type Row struct {
	Group
	Connections uint64    `json:"connections"`
	First       time.Time `json:"first"`
	Last        time.Time `json:"last"`
}

// maxRows bounds the memory for a route to the whole internet.
const maxRows = 50_000

// Summary counts the connections that a search of the audit log has found, with one Row for each Group.
type Summary map[Group]*Row

// Add counts a connection.
func (s Summary) Add(r *Record) {
	g := Group{r.Route, r.Pod.Namespace, r.VIP, r.Destination, r.DestinationPort, r.Protocol, r.Callback}
	if r.Callback {
		g.DestinationPort = 0
	}
	row := s[g]
	if row == nil && len(s) >= maxRows {
		g = Group{Route: g.Route, Namespace: g.Namespace, VIP: g.VIP}
		row = s[g]
	}
	first := cmp.Or(r.Start, r.Time)
	if row == nil {
		// The record's strings are valid only during the call.
		g.Route, g.Namespace, g.Protocol = strings.Clone(g.Route), strings.Clone(g.Namespace), strings.Clone(g.Protocol)
		row = &Row{Group: g, First: first}
		s[g] = row
	}
	row.Connections++
	row.First, row.Last = earlierOf(row.First, first), laterOf(row.Last, r.Time)
}

// Rows returns the rows, sorted by their groups.
func (s Summary) Rows() []*Row {
	rows := make([]*Row, 0, len(s))
	for _, row := range s {
		rows = append(rows, row)
	}
	slices.SortFunc(rows, func(a, b *Row) int {
		return cmp.Or(cmp.Compare(a.Route, b.Route), cmp.Compare(a.Namespace, b.Namespace), a.VIP.Compare(b.VIP),
			a.Destination.Compare(b.Destination), cmp.Compare(a.DestinationPort, b.DestinationPort), cmp.Compare(a.Protocol, b.Protocol), a.First.Compare(b.First))
	})
	return rows
}
