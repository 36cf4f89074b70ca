package inspector

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// This file finds the FQDN destinations that a pod's DNS response concerns.

// fqdnDestination is a destination with a hostname, and the route that lists it.
type fqdnDestination struct {
	cluster.Destination
	route *cluster.Route
}

// podDestinations lists the FQDN destinations of each pod, in the order of their routes' precedence.
type podDestinations struct {
	all  []fqdnDestination                // those of all routes
	pods map[netip.Addr][]fqdnDestination // has an entry for each known pod of the node, even if it has none
}

// newPodDestinations builds the lists. The plan says which pod has which routes, and routes are those from which it was built.
// known has the addresses of all pods of the node.
func newPodDestinations(routes []cluster.Route, plan cluster.Plan, known []netip.Addr) *podDestinations {
	byName := make(map[string]*cluster.Route, len(routes))
	for i := range routes {
		byName[routes[i].Name] = &routes[i]
	}
	v := &podDestinations{pods: make(map[netip.Addr][]fqdnDestination, len(known))}
	ofRoute := make([][]fqdnDestination, len(plan.Routes))
	for i, planned := range plan.Routes {
		for _, d := range byName[planned.Name].Destinations {
			if d.Host != "" {
				ofRoute[i] = append(ofRoute[i], fqdnDestination{d, byName[planned.Name]})
			}
		}
		v.all = append(v.all, ofRoute[i]...)
	}
	if len(v.all) == 0 {
		return v
	}
	for _, addr := range known {
		v.pods[addr] = nil
	}
	for _, p := range plan.Pods {
		// A planned pod has at least one route. Pods with only one share that route's slice, and Clip makes append copy it.
		v.pods[p.Addr] = slices.Clip(ofRoute[p.Routes[0]])
		for _, r := range p.Routes[1:] {
			v.pods[p.Addr] = append(v.pods[p.Addr], ofRoute[r]...)
		}
	}
	return v
}

// hostsOf returns the FQDN destinations of a pod's routes. If the pod is not known yet, it returns those of all routes.
func (v *podDestinations) hostsOf(pod netip.Addr) (hosts []fqdnDestination, known bool) {
	if hosts, known = v.pods[pod]; known {
		return hosts, true
	}
	return v.all, false
}

// matchHosts returns the FQDN destinations that match one of the DNS names in candidates, each with the first name that it
// matches. Of several matches with the same ports, it returns only the first, whose route has precedence and gets the
// connections. So if a.example:443 comes before *.example:443, the name a.example yields only the former.
func matchHosts(hosts []fqdnDestination, candidates []string) (found []match) {
	for _, h := range hosts {
		i := slices.IndexFunc(candidates, func(name string) bool { return cluster.HostMatches(h.Host, name) })
		if i >= 0 && !slices.ContainsFunc(found, func(m match) bool { return slices.Equal(m.Ports, h.Ports) }) {
			found = append(found, match{fqdnDestination: h, name: candidates[i]})
		}
	}
	return found
}

// coveredByCIDR reports whether the same route also has a CIDR destination that covers the address and h's ports.
func (h fqdnDestination) coveredByCIDR(addr netip.Addr) bool {
	return slices.ContainsFunc(h.route.Destinations, func(d cluster.Destination) bool {
		coversPorts := len(d.Ports) == 0 || slices.Equal(d.Ports, h.Ports)
		return d.CIDR.Contains(addr) && coversPorts &&
			!slices.ContainsFunc(d.Except, func(except netip.Prefix) bool { return except.Contains(addr) })
	})
}

// hasVIPFor reports whether h's route has a VIP in the address family of addr.
func (h fqdnDestination) hasVIPFor(addr netip.Addr) bool {
	return slices.ContainsFunc(h.route.VIPs, func(vip netip.Addr) bool { return vip.Is6() == addr.Is6() })
}
