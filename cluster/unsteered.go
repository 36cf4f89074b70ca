package cluster

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// Unsteered returns Problems for the routes that have pods on the named nodes, which steer nothing of the address
// family. Those pods' packets leave with their node's address.
func Unsteered(plan Plan, v6 bool, nodes map[string]bool) []Problem {
	var found problems
	if len(nodes) == 0 {
		return nil
	}
	plan = plan.Of(v6)
	why, cure := "because no agent steers them", "run an agent there (on Kubernetes, check the DaemonSet's tolerations and nodeSelector), or keep the pods off these nodes"
	if v6 {
		why, cure = "because no agent steers their IPv6 traffic", "upgrade the agent there to a release that supports IPv6 VIPs, or keep the pods off these nodes"
	}
	pods := map[int]map[string]int{} // of each route, by node
	for _, p := range plan.Pods {
		if !nodes[p.Node] {
			continue
		}
		for _, r := range p.Routes {
			if pods[r] == nil {
				pods[r] = map[string]int{}
			}
			pods[r][p.Node]++
		}
	}
	for r, on := range pods {
		var where []string
		for _, node := range slices.Sorted(maps.Keys(on)) {
			where = append(where, fmt.Sprintf("%d on Node %s", on[node], node))
		}
		if more := len(where) - maxNamed; more > 0 {
			where = append(where[:maxNamed], fmt.Sprintf("more on %d others", more))
		}
		found.bypass(routeObject(plan.Routes[r].Name), "", NoAgent,
			"selected pods use the node's IP %s: %s; %s", why, strings.Join(where, ", "), cure)
	}
	return SortProblems(found)
}

// CallbacksUnreachable returns the Problem of a route whose callers do not reach the pods of some nodes.
func CallbacksUnreachable(route string, vip netip.Addr, nodes []string) Problem {
	return Problem{
		Object: routeObject(route), Field: "spec.callbacks", Reason: Unreached, Effect: Drop,
		Message: fmt.Sprintf("callbacks to %s do not reach pods on Node %s, which accepts no tunnel packets from that address: "+
			"run an agent there that supports callbacks, and allow the tunnel's UDP port from the VIP to the nodes"+orFirewall,
			vip, abbreviate(nodes)),
	}
}

// StandbysWithoutCallbacks returns Problems for the routes whose callers are cut off if one of the gateways takes over the VIP. Those
// gateways run a release without callbacks.
func StandbysWithoutCallbacks(plan Plan, vip netip.Addr, gateways []string) []Problem {
	if len(gateways) == 0 {
		return nil
	}
	return callbackProblems(plan, vip, NoEffect, fmt.Sprintf("will fail after a takeover by gateway %s", abbreviate(gateways)))
}

// HolderWithoutCallbacks returns Problems for the routes whose callers get no answer because the VIP's holder runs a release without
// callbacks.
func HolderWithoutCallbacks(plan Plan, vip netip.Addr, holder string) []Problem {
	return callbackProblems(plan, vip, Drop, fmt.Sprintf("get no answer from the holder, gateway %s", holder))
}

// callbackProblems returns a Problem for each route with a planned callback at the VIP. what says what happens to the
// callers.
func callbackProblems(plan Plan, vip netip.Addr, effect Effect, what string) (found []Problem) {
	for _, r := range plan.Routes {
		consents := func(c PlannedCallback) bool {
			return c.VIP == vip && slices.ContainsFunc(c.From, func(from netip.Prefix) bool { return c.By(from) == r.ID })
		}
		if slices.ContainsFunc(plan.Callbacks, consents) {
			found = append(found, Problem{
				Object: routeObject(r.Name), Field: "spec.callbacks", Reason: Misconfigured, Effect: effect,
				Message: fmt.Sprintf("callbacks to %s %s, whose release does not support callbacks: run the same version on all gateways", vip, what),
			})
		}
	}
	return found
}

// NodesWithoutNames returns the Problem of a route whose host names some nodes have no addresses for.
func NodesWithoutNames(route string, vip netip.Addr, port uint16, nodes []string) Problem {
	return Problem{
		Object: routeObject(route), Field: "spec.destinations", Reason: NoAgent, Effect: Bypass,
		Message: fmt.Sprintf("selected pods may reach its hosts with the node's IP, because no agent follows their addresses on Node %s; "+
			"run an agent of a release that knows hosts (0.2.0, or later for a ** wildcard), and allow TCP %d to %s",
			abbreviate(nodes), port, vip),
	}
}

// abbreviate joins the first maxNamed names and counts the rest.
func abbreviate(names []string) string {
	if more := len(names) - maxNamed; more > 0 {
		names = append(names[:maxNamed:maxNamed], fmt.Sprintf("%d others", more))
	}
	return strings.Join(names, ", ")
}
