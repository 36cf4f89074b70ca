package leaks

import (
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// answersWithin is how long after a hostname's first address the others follow, such as those of the other family.
const answersWithin = 5 * time.Second

// hostnameHistory tells a hostname's initial addresses from those that it gets later. This helps to find leaks: connections that
// should use a VIP, but bypass it.
//
// A pod may have resolved an initial address before the route existed, so an older connection to that address is a leak. A pod
// gets a later address only once it is steered, because the agent delays the DNS response until then. An older connection to such
// an address therefore went to another site that shares it, as on a CDN, and is not a leak.
type hostnameHistory struct {
	// resolvedBy is, for each hostname, the deadline up to which a new address counts as an initial one.
	resolvedBy map[routeHost]time.Time
	// learned has, for each current address, the number of the plan in which it was new, or 0 for an initial address.
	learned map[hostAddr]int
	plans   int // counts the plans, and so numbers them
}

type routeHost struct{ route, host string }

type hostAddr struct {
	routeHost
	addr netip.Addr
}

// inheritedHostnames returns the state for the previous agent's routes. All their addresses count as later ones, because this
// agent cannot know which of them were initial.
func inheritedHostnames(routes []cluster.Route) hostnameHistory {
	h := hostnameHistory{resolvedBy: map[routeHost]time.Time{}}
	for _, r := range routes {
		for _, d := range r.Destinations {
			h.resolvedBy[routeHost{r.Name, d.Host}] = time.Time{}
		}
	}
	return h
}

// inheritedHosts returns the hostnames of the previous agent. After the first plan it returns nil.
func (h hostnameHistory) inheritedHosts() map[string]bool {
	if h.plans > 0 {
		return nil
	}
	hosts := map[string]bool{}
	for key := range h.resolvedBy {
		hosts[key.host] = true
	}
	return hosts
}

// follow returns the state after the next plan, which has the routes with their hostnames' current addresses.
func (h hostnameHistory) follow(plan cluster.Plan, now time.Time) hostnameHistory {
	next := hostnameHistory{resolvedBy: map[routeHost]time.Time{}, learned: make(map[hostAddr]int, len(h.learned)), plans: h.plans + 1}
	for _, r := range plan.Routes {
		for _, host := range r.Hosts {
			by, had := h.resolvedBy[routeHost{r.Name, host}]
			if !had {
				by = now.Add(resolveWithin)
			}
			next.resolvedBy[routeHost{r.Name, host}] = by
		}
		for _, d := range r.Destinations {
			if d.Host == "" {
				continue
			}
			key := hostAddr{routeHost{r.Name, d.Host}, d.CIDR.Addr()}
			number, had := h.learned[key]
			switch by := next.resolvedBy[key.routeHost]; {
			case by.Sub(now) > answersWithin: // the hostname's first address: wait only a little longer for the others
				next.resolvedBy[key.routeHost] = now.Add(answersWithin)
			case !had && now.After(by): // a later address
				number = next.plans
			}
			next.learned[key] = number
		}
	}
	return next
}

// newSince reports whether a route's destination is an address that was new after the plan with that number.
func (h hostnameHistory) newSince(plan int, route string, d *cluster.Destination) bool {
	return h.learned[hostAddr{routeHost{route, d.Host}, d.CIDR.Addr()}] > plan
}
