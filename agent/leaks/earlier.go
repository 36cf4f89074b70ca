package leaks

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// A hostname may get an address long after a route has listed it: a name under a wildcard is resolved only when a pod queries it.
// A connection that was open before the pod's routes gained the hostname may go to that address, and then bypasses the VIP. So
// the first search of conntrack after that change records all of the pod's connections that do not use a VIP (unsteered
// connections). If the hostname later resolves to the destination of one, that connection counts as older than the route, and is
// ended after the Grace period, so that the pod connects again through the VIP. A connection to another site that shares the
// address, as on a CDN, looks the same, and is reset once.

// connections is a set of Connection.IDs.
type connections map[uint64]bool

// gainedHosts returns the hostnames that the pod's routes have in the plan now, and did not have in the plan before.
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

// RecordExisting records a connection if its pod has just gained a hostname. Call it for every unsteered connection of the pods
// that PodsToScan returns, even if no route matches the connection yet.
func (s *Search) RecordExisting(c Connection) {
	if g, gains := s.gains[c.Pod]; gains {
		g.had[c.ID] = true
	}
}

// addedHosts has the hostnames that were added to a pod's routes before a search, and the pod's connections during that search.
type addedHosts struct {
	hosts []string
	had   connections // the connections that were open during the search
}

// addedHostsOf returns an empty addedHosts for each of the addresses whose pod has new hostnames that no search has handled yet.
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
	for addr, g := range s.gains {
		h := s.podsAtStart[addr]
		if h.openBeforeHost == nil {
			h.openBeforeHost = map[string]connections{}
		}
		for _, host := range g.hosts {
			h.openBeforeHost[host] = g.had
		}
		h.newHosts = h.newHosts[len(g.hosts):] // keep those that Detector.Follow has added during the search
	}
}

// MayHaveOlderConnections reports whether a connection that is older than a route's hostname may still be open: a Grace is
// running, or a hostname still lacks its first addresses. If the agent restarts in that state, the next one must check the
// connections to all addresses of the hostnames. Otherwise it would assume that they go to other sites, and spare them.
func (d *Detector) MayHaveOlderConnections(now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	// resolvedBy has each hostname's deadline for its first addresses.
	return !d.graceEnds.IsZero() || slices.ContainsFunc(slices.Collect(maps.Values(d.hostnames.resolvedBy)), now.Before)
}
