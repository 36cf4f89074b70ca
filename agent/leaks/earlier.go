package leaks

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// A host may get an address long after a route has listed it: a name under a wildcard is resolved only when a pod asks for
// it. A connection that the pod had before it gained the host may be one to that name. So the search after the gain records
// the pod's connections, and they are older than the route once the host has their address. A connection to another site
// at that address looks the same, and is reset once.

// connections is a set of Connection.IDs.
type connections map[uint64]bool

// gainedHosts returns the hosts that the routes of the pod with the address have now, and did not have before.
func gainedHosts(before, now cluster.Plan, addr netip.Addr) (gained []string) {
	had := routesOf(before, addr)
	for _, r := range routesOf(now, addr) {
		hosts := now.Routes[r].Hosts
		if slices.ContainsFunc(had, func(b int) bool { return slices.Equal(before.Routes[b].Hosts, hosts) }) {
			continue
		}
		for _, host := range hosts {
			if !slices.ContainsFunc(had, func(b int) bool { return slices.Contains(before.Routes[b].Hosts, host) }) {
				gained = append(gained, host)
			}
		}
	}
	return gained
}

// Read takes each unsteered connection of the pods in Unread, whether it is a suspect or not.
func (s *Search) Read(c Connection) {
	if g, gains := s.gains[c.Pod]; gains {
		g.had[c.ID] = true
	}
}

// gain has the hosts that a pod has gained before a search, and the connections that this search has read.
type gain struct {
	hosts []string
	had   connections
}

// gainsOf returns the gains that no search has recorded yet.
func gainsOf(pods map[netip.Addr]*history, unread []netip.Addr) map[netip.Addr]gain {
	gains := map[netip.Addr]gain{}
	for _, addr := range unread {
		if h := pods[addr]; h != nil && len(h.gained) > 0 {
			gains[addr] = gain{hosts: h.gained, had: connections{}}
		}
	}
	return gains
}

func (s *Search) recordGains() {
	for addr, g := range s.gains {
		h := s.past[addr]
		if h.earlier == nil {
			h.earlier = map[string]connections{}
		}
		for _, host := range g.hosts {
			h.earlier[host] = g.had
		}
		h.gained = h.gained[len(g.hosts):] // Follow may have added others
	}
}

// Unsettled reports whether a connection that is older than a hostname may still be open: a Grace is running, or a hostname
// lacks its first addresses. The next agent must then not take the hosts' addresses for ones that were new to this agent.
func (d *Detector) Unsettled(now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return !d.graceEnds.IsZero() || slices.ContainsFunc(slices.Collect(maps.Values(d.hostnames.resolvedBy)), now.Before)
}
