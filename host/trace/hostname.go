package trace

import (
	"fmt"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// This file has the checks of `sallyport trace` for a destination that the user gave as a hostname.

// hostnameShadowed reports a hostname that gets the wrong VIP. Say route A lists a.example, and route B lists b.example with
// another VIP. If a CDN gives both names the same address, the route with precedence gets the traffic of both. That can begin
// without any edit.
func (w *walk) hostnameShadowed() {
	explanation, name := w.Agent.View, w.Question.Host
	// In the agent's explanation, Route is the route that wins the packet, and Candidates has a verdict for each route. Keep the
	// routes that list the hostname and that match the packet too.
	lacksName := func(c cluster.RouteVerdict) bool { return name == "" || c.WhyNoMatch != "" || !c.ListsHostname(name) }
	routesWithName := slices.DeleteFunc(slices.Clone(explanation.Candidates), lacksName)
	// All is well if one of them has the same egress IP as the winner.
	hasSameEgressIP := func(c cluster.RouteVerdict) bool { return slices.Contains(c.EgressIPs, explanation.EgressIP()) }
	if len(routesWithName) == 0 || slices.ContainsFunc(routesWithName, hasSameEgressIP) {
		return
	}
	intended := routesWithName[0]
	w.add(Wrong, fmt.Sprintf("EgressRoute %s lists %s, but EgressRoute %s wins its address %s, with VIP %s",
		intended.Route, name, explanation.Route, w.Question.Packet.Dst, explanation.EgressIP()),
		commaList(intended.EgressIPs), "give both routes the same VIP, or let only one of them select the pod: routes match addresses, not names")
}

// unknownAddress returns advice if the pod resolves the hostname differently from the gateways, and otherwise "". That shows with
// `sallyport trace --probe`: a route lists the hostname, but lacks the address that the pod has dialled.
func (w *walk) unknownAddress(routes []cluster.RouteVerdict) string {
	name := w.Question.Host
	lacksAddress := func(c cluster.RouteVerdict) bool { return c.ListsHostname(name) && c.LacksAddress() }
	if w.Probe == nil || !w.Probe.Address.IsValid() || !slices.ContainsFunc(routes, lacksAddress) {
		return ""
	}
	return fmt.Sprintf("the pod resolves %s differently from the gateways: remove the name from its hostAliases or /etc/hosts, "+
		"check its DNS server, or add %s to the route as a cidr", name, w.Question.Packet.Dst)
}
