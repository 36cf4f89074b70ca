package cluster

import (
	"net/netip"
	"slices"
)

// orFirewall ends the message about a node that has sent no hello, and answers no ping through the tunnel.
const orFirewall = "; if the traffic works, let the node reach --names-port at the VIP, or allow pings on its tunnel device (agents up to 0.4.0 need that)"

// AgentsWithoutPools returns a Problem for each route with a pool, if there are nodes whose agents reject such routes.
func AgentsWithoutPools(plan Plan, nodes []string) []Problem {
	var found problems
	for _, r := range plan.Routes {
		if len(nodes) > 0 && r.Pooled() {
			found.bypass(routeObject(r.Name), "spec.vips", Outdated,
				"the agent on Node %s has not accepted the pool, so selected pods there use the node's IP or an earlier version of the route: "+
					"upgrade the agent (releases up to 0.2.0 have no pools), or check that it runs and can read the route"+orFirewall, abbreviate(nodes))
		}
	}
	return found
}

// GatewaysWithoutPools returns a Problem for each route with a pool, if there are gateways that reject such routes.
// holders has the holder of each VIP.
func GatewaysWithoutPools(plan Plan, gateways []string, holders map[netip.Addr]string) []Problem {
	var found problems
	for _, r := range plan.Routes {
		if len(gateways) == 0 || !r.Pooled() {
			continue
		}
		if i := slices.IndexFunc(r.VIPs, func(vip netip.Addr) bool { return slices.Contains(gateways, holders[vip]) }); i >= 0 {
			found.drop(routeObject(r.Name), "spec.vips", Outdated,
				"gateway %s holds %s and drops the pool's traffic, because its release has no pools: run the same version on all gateways", holders[r.VIPs[i]], r.VIPs[i])
			continue
		}
		found.add(routeObject(r.Name), "spec.vips", Misconfigured,
			"the pool's traffic will be dropped after a takeover by gateway %s, whose release has no pools: run the same version on all gateways", abbreviate(gateways))
	}
	return found
}
