package cluster

import "slices"

// A node's kernel may refuse the rules that hand DNS responses to the agent, or that match a hostname in them. The node then
// cannot know all addresses that a pod has resolved. It holds the pods of the routes with hostnames back, as it does while it
// awaits their addresses, and the other routes work.

// AwaitingHostnames returns a copy of the plan in which every route with a hostname awaits its addresses.
func (p Plan) AwaitingHostnames() Plan {
	p.Routes = slices.Clone(p.Routes)
	for i, r := range p.Routes {
		p.Routes[i].AwaitsAddrs = r.AwaitsAddrs || len(r.Hosts) > 0
	}
	return p
}

// WithoutHostnameRules is AwaitingHostnames for a node without rules for DNS responses. The routes keep the addresses that their
// hostnames are known to have.
func (p Plan) WithoutHostnameRules() Plan {
	p = p.AwaitingHostnames()
	for i := range p.Routes {
		p.Routes[i].Hosts = nil
	}
	return p
}

// RefusedHostnameProblems returns a Problem for each route whose pods WithoutHostnameRules holds back on the node.
func (p Plan) RefusedHostnameProblems(node string) []Problem {
	var found problems
	for _, r := range p.Routes {
		if len(r.Hosts) > 0 && r.Pods > 0 {
			found.add(routeObject(r.Name), "spec.destinations", HostnameRulesRefused,
				"the kernel of Node %s refuses the rules for hostnames, so the node blocks the route's pods outside their known destinations: "+
					"see the agent's log for the kernel's error, and upgrade the kernel or list CIDRs instead", node)
		}
	}
	return found
}
