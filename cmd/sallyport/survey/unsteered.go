package survey

import (
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/inet"
)

// unsteered returns a problem for each route that selects pods on nodes without an agent. Nothing steers those pods' traffic,
// so it uses the node's IP. The gateways look for such nodes too, by probing them, but miss them if a firewall drops the
// probes.
func unsteered(gateways, agents []Member) (found []cluster.Problem) {
	hasAgent := map[string]bool{}
	for _, a := range agents {
		hasAgent[a.Node] = true
	}
	for _, g := range gateways {
		if g.Status == nil {
			continue
		}
		// cluster.Unsteered writes the problems' messages. It takes a plan, so build one with the pods on nodes without an
		// agent, and their routes.
		var plan cluster.Plan
		routeIndex, agentless := map[string]int{}, map[string]bool{}
		for _, p := range status.Distinct(g.Status.Pods) {
			if hasAgent[p.Node] {
				continue
			}
			agentless[p.Node] = true
			pod := cluster.PlannedPod{Node: p.Node}
			for _, name := range p.Routes {
				if _, known := routeIndex[name]; !known {
					routeIndex[name] = len(plan.Routes)
					plan.Routes = append(plan.Routes, cluster.PlannedRoute{Name: name})
				}
				pod.Routes = append(pod.Routes, routeIndex[name])
			}
			plan.Pods = append(plan.Pods, pod)
		}
		// false selects IPv4, but the plan's pods have no address, and so count for either family.
		found = append(found, cluster.Unsteered(plan, inet.IPv4, agentless)...)
	}
	return found
}
