package sweep

import (
	"maps"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
)

// A connection keeps its address in a block when its route gets another one. It must end if that address passes to another
// tenant, because partners now take the address for that tenant's.
//
// The evidence is that every route with the address has just got it, and excludes the pod's namespace. These cases look similar,
// and their connections stay:
//   - No route has the address.
//   - A route with the address permits the namespace, so its tenant may be the same.
//   - The namespace is unknown.
//   - The pod's route has left an address that it shared. The other routes have not just got it.

// newUserFor is how long a route counts as having just got an address. One change of several routes arrives in any order, so the
// new tenant's edit may precede the former tenant's.
const newUserFor = time.Minute

// blockUsers has the routes that use each address of a block, by name, and when each got the address. An address without a route
// keeps its last ones, so that a route which is deleted and returns is no new user.
type blockUsers map[netip.Addr]map[string]time.Time

// next returns the users after a change of the routes. If u is nil, the earlier users are unknown, so none counts as new.
func (u blockUsers) next(routes []cluster.PlannedRoute, now time.Time) blockUsers {
	present := blockUsers{}
	for i := range routes {
		name := routes[i].Name
		for _, addr := range routes[i].Sources {
			since, wasUser := u[addr][name]
			if !wasUser && u != nil {
				since = now
			}
			if present[addr] == nil {
				present[addr] = map[string]time.Time{}
			}
			present[addr][name] = since
		}
	}
	if u == nil {
		return present
	}
	maps.Copy(u, present)
	return u
}

// savedBlockUsers returns the users in the routes of a saved view, or nil if there is no such view.
func savedBlockUsers(saved []cluster.Route) blockUsers {
	if len(saved) == 0 {
		return nil
	}
	routes := make([]cluster.PlannedRoute, len(saved))
	for i := range saved {
		routes[i] = cluster.PlannedRoute{Name: saved[i].Name, Sources: saved[i].Sources}
	}
	return blockUsers(nil).next(routes, time.Time{})
}

// passedToAnotherTenant reports whether a pod's egress IP has just passed to routes that all exclude the pod's namespace.
func (c *Change) passedToAnotherTenant(egressIP, pod netip.Addr) bool {
	users := c.blockUsers[egressIP]
	for route, since := range users {
		isNewUser := c.Now.Sub(since) < newUserFor
		if !isNewUser || !c.Permissions.Excludes(route, c.Owners[pod]) {
			return false
		}
	}
	return len(users) > 0
}

// reportEvicted logs the connections whose address has passed to another tenant, and has the open TCP connections reset. A standby
// does that too, because it may be the holder by the time that the agents ask.
func (s *Sweeper) reportEvicted(evicted []conntrack.Entry) {
	if len(evicted) == 0 {
		return
	}
	var egressIPs []netip.Addr
	openByVIP := map[netip.Addr][]conntrack.Tuple{}
	for i := range evicted {
		e := &evicted[i]
		egressIPs = append(egressIPs, e.VIP())
		if vip := s.change.After.Blocks.VIP(e.VIP()); e.Open() {
			openByVIP[vip] = append(openByVIP[vip], e.Original)
		}
	}
	s.log.Info("ended the connections of egress IPs that have passed to another tenant",
		"addresses", cluster.SortedAddrs(egressIPs), "connections", len(evicted))
	for vip, open := range openByVIP {
		s.OnEvicted(vip, open)
	}
}
