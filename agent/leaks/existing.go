package leaks

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// This file finds the connections that were open before a pod's route gained a hostname. They bypass the VIP. They cannot always
// be recognised at once, because a name under a wildcard is resolved only when a pod queries it. So they are recorded ahead, by a
// "search": the agent's pass over conntrack that looks for connections which bypass the VIP.
//
// For example, a pod is connected to 203.0.113.9 when its route gains *.partner.example. The next search records all of the pod's
// connections that use no VIP ("unsteered" ones). An hour later, api.partner.example resolves to 203.0.113.9. The recorded
// connection then counts as older than the route. It is ended after 20 s (Grace), so that the pod connects again through the VIP.
// A connection to another site that shares the address, as on a CDN, looks the same, and is reset once.

// connections is a set of Connection.IDs.
type connections map[uint64]bool

// gainedHosts compares two plans, and returns the hostnames that the routes of the pod at addr have gained.
func gainedHosts(before, now cluster.Plan, addr netip.Addr) (gained []string) {
	had := routesOf(before, addr) // indexes into before.Routes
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

// RecordExisting records a connection if its pod has just gained a hostname. Call it for every unsteered connection of the pods
// that PodsToScan returns, even if no route matches the connection yet.
func (s *Search) RecordExisting(c Connection) {
	if g, gains := s.addedHostsByPod[c.Pod]; gains {
		g.had[c.ID] = true
	}
}

// addedHosts is what one search records for one pod whose routes have gained hostnames.
type addedHosts struct {
	hosts []string    // the new hostnames
	had   connections // the pod's connections that the search has found
}

// addedHostsOf prepares a search. It returns an addedHosts, still without connections, for each of podsToScan that has gained
// hostnames since the last search. pods has what is remembered of each pod between searches, by its address.
func addedHostsOf(pods map[netip.Addr]*podHistory, podsToScan []netip.Addr) map[netip.Addr]addedHosts {
	gains := map[netip.Addr]addedHosts{}
	for _, addr := range podsToScan {
		if h := pods[addr]; h != nil && len(h.newHosts) > 0 {
			gains[addr] = addedHosts{hosts: h.newHosts, had: connections{}}
		}
	}
	return gains
}

// recordAddedHosts stores the connections that RecordExisting has collected in each pod's history, under each new hostname.
func (s *Search) recordAddedHosts() {
	for addr, g := range s.addedHostsByPod {
		h := s.podsAtStart[addr]
		if h.openBeforeHost == nil {
			h.openBeforeHost = map[string]connections{}
		}
		for _, host := range g.hosts {
			h.openBeforeHost[host] = g.had
		}
		h.newHosts = h.newHosts[len(g.hosts):] // hostnames that were added during this search stay for the next
	}
}

// MayHaveOlderConnections reports whether a connection that is older than a route's hostname may still be open. That is so while
// such a connection is in its Grace period, or while a hostname still waits for its first addresses.
//
// The next agent needs the result after a restart, when it finds unsteered connections to the hostnames' addresses. If the result
// was true, it must check them. Otherwise it assumes that they go to other sites at the same addresses, and spares them.
func (d *Detector) MayHaveOlderConnections(now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	// initialUntil has each hostname's deadline for its first addresses.
	return !d.graceEnds.IsZero() || slices.ContainsFunc(slices.Collect(maps.Values(d.hostnames.initialUntil)), now.Before)
}
