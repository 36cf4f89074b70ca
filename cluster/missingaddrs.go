package cluster

import (
	"net/netip"
	"slices"
)

// MissingAddrs describes the addresses of the routes' hostnames that a node's rules lack, although pods may have resolved them.
// A connection to such an address would bypass the VIP.
type MissingAddrs struct {
	// Awaited are the hostnames for which neither a holder nor DNS has given the node a result yet, sorted.
	Awaited []string
	// Evicted has, for each hostname, the addresses that the DNS cache (package dnscache) has dropped to stay within its
	// limits.
	Evicted map[string][]netip.Addr
}

// WithBlockingRoutes returns a copy of the plan that guards against connections to the missing addresses. The node's rules are
// built from that copy. It makes two changes:
//   - A fail-closed route with an awaited hostname is marked AwaitsAddrs, so that the node holds its pods back (HoldRouteless).
//   - A route with evicted addresses gets a companion, NAME/evicted, that rejects its pods' connections to them.
func (m MissingAddrs) WithBlockingRoutes(plan Plan, view Snapshot) Plan {
	if len(m.Awaited)+len(m.Evicted) == 0 {
		return plan
	}
	plan.Routes = slices.Clone(plan.Routes)
	// Find each route's evicted addresses. view.resolved replaces the routes' hostnames by their addresses in view.Names, so put
	// only the evicted ones there. Names is keyed by VIP, but resolved merges all VIPs' entries, so the zero Addr will do.
	view.Names = Names{{}: m.Evicted}
	isInternal := view.IsInternalFunc() // reports whether an address is inside the cluster
	evicted := map[string][]Destination{}
	for _, r := range view.resolved() {
		evicted[r.Name] = filter(r.Destinations, func(d *Destination) bool { return d.Host != "" && !isInternal(d.CIDR.Addr()) })
	}
	rejecting := map[int]int{} // index of a route → index of the route added for its evicted addresses
	for i, r := range plan.Routes {
		plan.Routes[i].AwaitsAddrs = len(m.awaitedBy(r)) > 0
		if len(evicted[r.Name]) > 0 {
			rejecting[i] = len(plan.Routes)
			// With BlocksOnly and Rejects, the node rejects the connections to these destinations that no other route matches.
			plan.Routes = append(plan.Routes, PlannedRoute{
				Name: r.Name + "/evicted", Destinations: evicted[r.Name], BlocksOnly: true, Rejects: true,
				RouteOptions: RouteOptions{FailOpen: r.FailOpen, Exclusive: r.Exclusive},
			})
		}
	}
	plan.Pods = slices.Clone(plan.Pods)
	for i, pod := range plan.Pods {
		for _, r := range pod.Routes {
			if added, has := rejecting[r]; has {
				plan.Pods[i].Routes = append(slices.Clip(plan.Pods[i].Routes), added)
			}
		}
	}
	return plan
}

// awaitedBy returns the route's awaited hostnames, or none if the route fails open.
func (m MissingAddrs) awaitedBy(r PlannedRoute) []string {
	return filter(r.Hosts, func(host *string) bool {
		_, is := slices.BinarySearch(m.Awaited, *host)
		return is && !r.FailOpen
	})
}

// Problems returns a Problem for each route whose pods on the node wait for a hostname's addresses.
func (m MissingAddrs) Problems(plan Plan, node string) []Problem {
	var found problems
	for _, r := range plan.Routes {
		if hosts := m.awaitedBy(r); len(hosts) > 0 && r.Pods > 0 {
			found.add(routeObject(r.Name), "spec.destinations", HostnameAwaited,
				"Node %s has no addresses for %s from the holder of %s or from DNS yet, "+
					"so it blocks the route's pods outside their known destinations: "+
					"check that the VIP has a holder, and that the node reaches its --names-port and the --names-server",
				node, hosts[0], r.VIP())
		}
	}
	return found
}
