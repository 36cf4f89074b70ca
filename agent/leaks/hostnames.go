package leaks

import (
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// answersWithin is how long a hostname's first DNS answers may take to arrive, counted from the earliest. For example, the IPv6
// addresses may come a little after the IPv4 ones.
const answersWithin = 5 * time.Second

// hostnameHistory helps to find leaks: connections that should use a VIP, but bypass it. Suppose that a route's hostname gets the
// address 203.0.113.9, and a pod already has a connection to that address. Whether that is a leak depends on the kind of address:
//
//   - An "initial" address is one of the hostname's first DNS answers. The pod may have resolved it before the route existed, so
//     the connection is a leak.
//   - A "later" address has appeared afterwards. The agent delays each DNS response until its addresses go through the VIP, so
//     the pod cannot have got it for this hostname yet. The connection goes to another site that shares the address, as on a CDN,
//     and is not a leak.
type hostnameHistory struct {
	// initialUntil is, for each hostname, the deadline up to which a new address counts as an initial one.
	initialUntil map[routeHost]time.Time
	// addedInPlan has, for each current address, the number of the plan that added it, or 0 for an initial address.
	addedInPlan map[hostAddr]int
	planNumber  int // of the latest plan; 0 before the first
}

type routeHost struct{ route, host string }

type hostAddr struct {
	routeHost
	addr netip.Addr
}

// inheritedHostnames returns the state for the previous agent's routes. All their addresses count as later ones, because this
// agent cannot know which of them were initial.
func inheritedHostnames(routes []cluster.Route) hostnameHistory {
	h := hostnameHistory{initialUntil: map[routeHost]time.Time{}}
	for _, r := range routes {
		for _, d := range r.Destinations {
			h.initialUntil[routeHost{r.Name, d.Host}] = time.Time{}
		}
	}
	return h
}

// inheritedHosts returns the hostnames of the previous agent. After the first plan it returns nil.
func (h hostnameHistory) inheritedHosts() map[string]bool {
	if h.planNumber > 0 {
		return nil
	}
	hosts := map[string]bool{}
	for key := range h.initialUntil {
		hosts[key.host] = true
	}
	return hosts
}

// afterPlan returns the history that includes the next plan. A plan has the routes, with their hostnames' current addresses.
func (h hostnameHistory) afterPlan(plan cluster.Plan, now time.Time) hostnameHistory {
	next := hostnameHistory{initialUntil: map[routeHost]time.Time{}, addedInPlan: make(map[hostAddr]int, len(h.addedInPlan)), planNumber: h.planNumber + 1}
	for _, r := range plan.Routes {
		for _, host := range r.Hosts {
			deadline, had := h.initialUntil[routeHost{r.Name, host}]
			if !had { // a new hostname, whose first address may take up to resolveWithin
				deadline = now.Add(resolveWithin)
			}
			next.initialUntil[routeHost{r.Name, host}] = deadline
		}
		for _, d := range r.Destinations {
			if d.Host == "" {
				continue
			}
			key := hostAddr{routeHost{r.Name, d.Host}, d.CIDR.Addr()}
			number, had := h.addedInPlan[key]
			switch deadline := next.initialUntil[key.routeHost]; {
			case deadline.Sub(now) > answersWithin: // the first address has come, so shorten the deadline for the other initial ones
				next.initialUntil[key.routeHost] = now.Add(answersWithin)
			case !had && now.After(deadline): // a later address
				number = next.planNumber
			}
			next.addedInPlan[key] = number
		}
	}
	return next
}

// newSince reports whether a newer plan than the one with the given number has added the destination's address. It is false for
// an initial address.
func (h hostnameHistory) newSince(plan int, route string, d *cluster.Destination) bool {
	return h.addedInPlan[hostAddr{routeHost{route, d.Host}, d.CIDR.Addr()}] > plan
}
