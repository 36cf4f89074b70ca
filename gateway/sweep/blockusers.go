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
//   - A route joins or replaces one with the same namespaces, as in a rename. It has had the address for as long as that one.

// newUserFor is how long a route counts as having just got an address. One change of several routes arrives in any order, so the
// new tenant's edit may precede the former tenant's.
const newUserFor = time.Minute

// blockUsers has the routes that use each address of a block, by name. An address without a route keeps its last ones, so that a
// route which is deleted and returns is no new user.
type blockUsers map[netip.Addr]map[string]blockUser

type blockUser struct {
	since      time.Time // when the route's tenant got the address
	namespaces cluster.Selector
}

// next returns the users after a change of the routes.
func (u blockUsers) next(routes []cluster.PlannedRoute, permissions cluster.Permissions, now time.Time) blockUsers {
	present := blockUsers{}
	for i := range routes {
		name := routes[i].Name
		for _, addr := range routes[i].Sources {
			if present[addr] == nil {
				present[addr] = map[string]blockUser{}
			}
			present[addr][name] = blockUser{u.since(addr, name, permissions, now), permissions.SelectorOf(name)}
		}
	}
	if u == nil {
		return present
	}
	maps.Copy(u, present)
	return u
}

// since returns when a route's tenant got an address. If u is nil, the earlier users are unknown, so none counts as new.
func (u blockUsers) since(addr netip.Addr, route string, permissions cluster.Permissions, now time.Time) time.Time {
	if user, wasUser := u[addr][route]; wasUser || u == nil {
		return user.since
	}
	earliest := now
	for _, user := range u[addr] {
		if user.since.Before(earliest) && permissions.SameNamespaces(user.namespaces, permissions.SelectorOf(route)) {
			earliest = user.since
		}
	}
	return earliest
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
	permissions, _ := cluster.Permissions{}.Next(cluster.Snapshot{Routes: saved})
	return blockUsers(nil).next(routes, permissions, time.Time{})
}

// passedToAnotherTenant reports whether a pod's egress IP has just passed to routes that all exclude the pod's namespace.
func (c *Change) passedToAnotherTenant(egressIP, pod netip.Addr) bool {
	users := c.blockUsers[egressIP]
	for route, user := range users {
		isNewUser := c.Now.Sub(user.since) < newUserFor
		if !isNewUser || !c.Permissions.Excludes(route, c.Owners[pod]) {
			return false
		}
	}
	return len(users) > 0
}

// reportEvicted logs the connections whose address has passed to another tenant, and has the open TCP connections reset.
// A standby does that too, because it may be the holder by the time that the agents ask.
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
