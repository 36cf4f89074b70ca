package cluster

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Names has the resolved addresses of the routes' hostnames, by VIP and then by hostname. It is by VIP because each VIP's
// holder resolves the hostnames itself.
type Names map[netip.Addr]map[string][]netip.Addr

// Depth says how many DNS labels the wildcard of a hostname matches.
type Depth int

// The depths of example.com, *.example.com and **.example.com.
const (
	NoWildcard Depth = iota
	OneLabel
	AnyLabels // one or more
)

// CutWildcard returns a destination's hostname without its wildcard, and the wildcard's depth.
func CutWildcard(host string) (domain string, depth Depth) {
	if domain, found := strings.CutPrefix(host, "**."); found {
		return domain, AnyLabels
	}
	if domain, found := strings.CutPrefix(host, "*."); found {
		return domain, OneLabel
	}
	return host, NoWildcard
}

// HostMatches reports whether a destination's hostname, which may have a wildcard, matches the DNS name.
func HostMatches(host, name string) bool {
	domain, depth := CutWildcard(host)
	if depth == NoWildcard {
		return host == name
	}
	labels, under := strings.CutSuffix(name, domain)
	labels, whole := strings.CutSuffix(labels, ".")
	hasLabels := under && whole && labels != ""
	return hasLabels && (depth == AnyLabels || !strings.Contains(labels, "."))
}

// Hosts returns the hostnames of all routes, sorted and without duplicates.
func (p Plan) Hosts() (hosts []string) {
	for _, r := range p.Routes {
		hosts = append(hosts, r.Hosts...)
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// resolved returns the routes with each host name replaced by its addresses.
func (s Snapshot) resolved() []Route {
	hasHostname := func(r Route) bool {
		return slices.ContainsFunc(r.Destinations, func(d Destination) bool { return d.Host != "" })
	}
	if !slices.ContainsFunc(s.Routes, hasHostname) {
		return s.Routes
	}
	routes := slices.Clone(s.Routes)
	for i := range routes {
		r := &routes[i]
		if !hasHostname(*r) {
			continue
		}
		written := r.Destinations
		r.Destinations = nil
		for n, d := range written {
			d.position = n + 1 // its place in the spec, for messages; see field
			if d.Host == "" {
				r.Destinations = append(r.Destinations, d)
				continue
			}
			r.hosts = append(r.hosts, d.Host)
			for _, addr := range s.Names.of(d.Host) {
				d.CIDR = netip.PrefixFrom(addr, addr.BitLen())
				r.Destinations = append(r.Destinations, d)
			}
		}
	}
	return routes
}

// of returns the addresses of all names that the hostname or wildcard matches, sorted. It merges those of all VIPs, because
// their holders may resolve one name differently, and a pod with several routes may get any of the results.
func (n Names) of(host string) (all []netip.Addr) {
	for _, names := range n {
		if !strings.HasPrefix(host, "*") {
			all = append(all, names[host]...)
			continue
		}
		for name, addrs := range names {
			if HostMatches(host, name) {
				all = append(all, addrs...)
			}
		}
	}
	return SortedAddrs(all)
}

// field returns the field of the spec in which the destination is written. i is its index in Route.Destinations.
func (d Destination) field(i int) string {
	if d.position > 0 {
		i = d.position - 1
	}
	if d.Host != "" {
		return fmt.Sprintf("spec.destinations[%d].host", i)
	}
	return fmt.Sprintf("spec.destinations[%d].cidr", i)
}

// text returns the destination for a message: the range, or a host's address and name.
func (d Destination) text() string {
	switch {
	case d.Host == "":
		return d.CIDR.String()
	case !d.CIDR.IsValid():
		return d.Host
	}
	return fmt.Sprintf("%s (%s)", d.CIDR.Addr(), d.Host)
}
