package survey

import (
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
)

// unsteered returns a problem for each route that selects pods on nodes without an agent. Nothing steers those pods'
// traffic, so it uses the node's IP. The gateways probe such nodes too, but a firewall may drop their probes.
func unsteered(gateways, agents []Member) (found []cluster.Problem) {
	hasAgent := map[string]bool{}
	for _, a := range agents {
		hasAgent[a.Node] = true
	}
	for _, g := range gateways {
		if g.Status == nil {
			continue
		}
		// cluster.Unsteered words the problems. It needs a plan with those pods and their routes.
		var plan cluster.Plan
		routes, agentless := map[string]int{}, map[string]bool{}
		for _, p := range status.Distinct(g.Status.Pods) {
			if hasAgent[p.Node] {
				continue
			}
			agentless[p.Node] = true
			pod := cluster.PlannedPod{Node: p.Node} // without an address it counts for either family
			for _, name := range p.Routes {
				if _, known := routes[name]; !known {
					routes[name] = len(plan.Routes)
					plan.Routes = append(plan.Routes, cluster.PlannedRoute{Name: name})
				}
				pod.Routes = append(pod.Routes, routes[name])
			}
			plan.Pods = append(plan.Pods, pod)
		}
		found = append(found, cluster.Unsteered(plan, false, agentless)...)
	}
	return found
}
