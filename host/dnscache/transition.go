package dnscache

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// podsCacheFor is how long pods usually use an address without asking again: the longest TTL that CoreDNS gives by
// default, and the time for which a JVM caches.
const podsCacheFor = 30 * time.Second

// Transitions temporarily keep the destinations that an edit of a route has replaced by hostnames. Suppose that an edit replaces
// 203.0.113.0/24 by api.partner.example. Pods still connect to addresses that they resolved before the edit. Without the CIDR,
// those connections would use the node's IP until the hostname is known to have these addresses. The key is the route's name.
type Transitions map[string]Transition

// Transition is one route's change from the Replaced destinations to the new hostnames in Hosts.
type Transition struct {
	Replaced []cluster.Destination `json:"replaced"`
	Hosts    []string              `json:"hosts"`
	// Until is when the replaced destinations are removed. It is zero until all new hostnames have been resolved.
	Until time.Time `json:"until,omitzero"`
}

// Next returns the transitions after the routes have changed from before to routes. A transition begins with an edit that removes
// a destination and adds a hostname. It ends podsCacheFor after its last hostname was resolved.
func (ts Transitions) Next(before, routes []cluster.Route, resolved func(r cluster.Route, host string) bool, now time.Time) Transitions {
	destinationsBefore := make(map[string][]cluster.Destination, len(before))
	for _, r := range before {
		destinationsBefore[r.Name] = r.Destinations
	}
	next := Transitions{}
	for _, r := range routes {
		t := ts[r.Name]
		// If the edit adds hostnames, all earlier destinations count as replaced at first. The next step takes back those that
		// the route still has.
		if added := without(hostsOf(r.Destinations), hostsOf(destinationsBefore[r.Name])); len(added) > 0 {
			newlyReplaced := withoutDestinations(destinationsBefore[r.Name], t.Replaced)
			t = Transition{Replaced: slices.Concat(t.Replaced, newlyReplaced), Hosts: slices.Concat(t.Hosts, added)}
		}
		if t.Replaced = withoutDestinations(t.Replaced, r.Destinations); len(t.Replaced) == 0 {
			continue
		}
		// Keep only the new hostnames that the route still has.
		t.Hosts = without(t.Hosts, without(t.Hosts, hostsOf(r.Destinations)))
		isUnresolved := func(host string) bool { return host[0] != '*' && !resolved(r, host) } // a wildcard is never resolved
		if t.Until.IsZero() && !slices.ContainsFunc(t.Hosts, isUnresolved) {
			t.Until = now.Add(podsCacheFor)
		}
		if len(t.Hosts) > 0 && (t.Until.IsZero() || now.Before(t.Until)) {
			t.Replaced = t.Replaced[max(0, len(t.Replaced)-maxReplaced):]
			next[r.Name] = t
		}
	}
	return next
}

// maxReplaced limits the replaced destinations that are kept for one route, which may be edited again and again. Beyond the limit,
// Next drops the first entries of Replaced. The API allows a route 512 destinations, so an edit and its correction always fit.
const maxReplaced = 2 * 512

// AddTo returns the routes with the replaced destinations added.
func (ts Transitions) AddTo(routes []cluster.Route) []cluster.Route {
	if len(ts) == 0 {
		return routes
	}
	routes = slices.Clone(routes)
	for i := range routes {
		if t, is := ts[routes[i].Name]; is {
			routes[i].Destinations = slices.Concat(routes[i].Destinations, t.Replaced)
		}
	}
	return routes
}

// Notes tell which removed destinations are still in effect.
func (ts Transitions) Notes() (notes []cluster.Problem) {
	for route, t := range ts {
		var replaced []string
		for _, d := range t.Replaced {
			replaced = append(replaced, cmp.Or(d.Host, d.CIDR.String()))
		}
		notes = append(notes, cluster.DestinationsLinger.OnField(cluster.KindRoute.Named(route), "spec.destinations", fmt.Sprintf(
			"the removed destinations %s stay in effect until %v after the new hosts %s have been resolved",
			strings.Join(replaced, ", "), podsCacheFor, strings.Join(t.Hosts, ", "))))
	}
	return cluster.SortProblems(notes)
}

func hostsOf(all []cluster.Destination) (hosts []string) {
	for _, d := range all {
		if d.Host != "" {
			hosts = append(hosts, d.Host)
		}
	}
	return hosts
}

// without returns the elements of the first list that are not in the second.
func without(all, from []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(s string) bool { return slices.Contains(from, s) })
}

// withoutDestinations returns the destinations of the first list whose CIDR or hostname is not in the second.
func withoutDestinations(before, now []cluster.Destination) []cluster.Destination {
	return slices.DeleteFunc(slices.Clone(before), func(d cluster.Destination) bool {
		return slices.ContainsFunc(now, func(e cluster.Destination) bool { return e.CIDR == d.CIDR && e.Host == d.Host })
	})
}
