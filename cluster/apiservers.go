package cluster

import (
	"net/netip"
	"slices"
	"strings"
)

// reportAPIServers adds a Problem if destination d, the i-th of the route, covers API servers: the route's pods would
// reach them from the VIP. API servers on Nodes are already excluded from d. An API server that the route also
// lists as a single address is taken to be intended.
func reportAPIServers(r *Route, i int, d Destination, servers []netip.AddrPort, found *problems) {
	var covered []string
	for _, server := range servers {
		addr := server.Addr()
		hostPrefix := netip.PrefixFrom(addr, addr.BitLen())
		// d matches the server's address and port, and the route does not list that address on its own.
		if d.Contains(addr) &&
			portsMeet(d.Ports, []Port{{Protocol: TCP, First: server.Port(), Last: server.Port()}}) &&
			!slices.ContainsFunc(r.Destinations, func(d Destination) bool { return d.CIDR == hostPrefix }) {
			covered = append(covered, hostPrefix.String())
		}
	}
	if len(covered) > 0 {
		found.add(routeObject(r.Name), d.field(i), RouteMatchesAPIServer,
			"%s matches the cluster's API server, which is not on a Node: add %s to except, or to the destinations if this is intended",
			d.text(), strings.Join(covered, ", "))
	}
}
