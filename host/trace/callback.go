package trace

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/internal/cidrs"
)

// This file has the steps of `sallyport trace` for an inbound connection to a VIP, which the code names a "call". It comes from a
// partner (a callback) or from a pod (a hairpin).
//
// A walk is one run of the trace. Its methods check the facts that were collected from the agent and the gateways, and add steps
// to the report. Common is the part of those facts that both kinds of program report. To add a step:
//   - w.beginStep sets the step's name and node. For a further step on the same node, it is enough to set w.name.
//   - w.ok then records that the step has passed.
//   - w.add records any other verdict, with three texts: what was found, what was expected, and the fix.

// CallSteps are the names of the steps for a call, in their order.
var CallSteps = []string{"gateway", "consent", "service", "caller", "ready pods", "holder", "admission", "gateway's rules", "gateway's tunnel", "address", "impaired", "kernel"}

// Caller parses the source address of an inbound connection.
func Caller(text string) (netip.Addr, error) {
	from, err := netip.ParseAddr(text)
	if err != nil || from.Zone() != "" {
		return netip.Addr{}, fmt.Errorf("--from %s: give the caller's address, such as 198.51.100.7", text)
	}
	return from.Unmap(), nil
}

// hairpin checks a pod's connection to a VIP, up to the Service's pod that serves it. The node DNATs such a connection
// itself, so it does not pass the holder.
func (w *walk) hairpin() {
	a := w.Agent
	gw, known := w.callbackFacts()
	if !known {
		return
	}
	// a.Callers has the pod's address and its node's. Go on with the first that is an allowed caller. If neither is, go on with
	// the pod's, which serviceAnswers then reports.
	allowed := slices.IndexFunc(a.Callers, func(caller netip.Addr) bool { return cidrs.Contain(gw.Inbound.Admitted, caller) })
	if !w.serviceAnswers(gw, a.Callers[max(0, allowed)]) {
		return
	}
	w.beginStep("agent", a.Node).applied(a.Common) // checks that the agent could write its latest rules
	// This adds the steps "sets" and "rules", which check the node's nftables. The last argument is the text if "sets" passes.
	w.filter(a.Common, "sets", "rules", fmt.Sprintf("the node DNATs the pod's calls to %s", w.Question.Packet))
	w.readErrors(a.Common) // adds a step if the agent could not read all of its kernel's state
}

// callbackFacts returns the holder's facts about an inbound connection, or else any gateway's. If there are none, it adds a
// step that says so and returns false.
func (w *walk) callbackFacts() (gw Gateway, known bool) {
	w.silentGateways() // adds a note for each gateway that did not answer
	if len(w.Gateways) == 0 {
		w.noGatewayAnswered(w.Question.Packet.Dst)
		return gw, false
	}
	gw = w.Gateways[max(0, slices.IndexFunc(w.Gateways, func(g Gateway) bool { return g.Held }))]
	w.beginStep("gateway", gw.Node)
	if gw.Inbound == nil {
		w.add(Unknown, "it reports no information about callbacks",
			"a gateway with a cluster state", "check that it has loaded the cluster state")
		return gw, false
	}
	w.applied(gw.Common)
	return gw, true
}

// call checks an inbound connection, from the external client to the Service's pod that serves it.
func (w *walk) call() {
	to := w.Question.Packet
	if gw, known := w.callbackFacts(); !known || !w.serviceAnswers(gw, w.Question.From) {
		return
	}
	holder, held := w.findHolder(to.Dst)
	if !held {
		return
	}
	// filter checks the holder's nftables in two steps: "admission" for the sets, and "gateway's rules". It sets these names, so
	// beginStep sets only the node.
	found := fmt.Sprintf("%s to %s is in the kernel", w.Question.From, to)
	w.beginStep("", holder.Node).filter(holder.Common, "admission", "gateway's rules", found)
	// This step fails if the holder's tunnel device, ip rules or routes still lack something (PendingTunnel).
	pending := slices.Concat(holder.PendingTunnel.Device, holder.PendingTunnel.Rules, holder.PendingTunnel.Routes)
	w.checkPresent("gateway's tunnel", pending, "the routes to the pods are present")
	w.address(holder, to.Dst) // checks that the holder has the VIP, and that no other host claims it
	w.impairments(holder)     // reports the holder's faults that harm the VIP's traffic
	w.readErrors(holder.Common)
}

// serviceAnswers reports whether a connection from the address from would be served, according to the gateway's cluster state.
// It adds one step for each condition: a route opens the port ("consent"), a Service uses the port, both allow the address, and
// the Service has a ready pod.
func (w *walk) serviceAnswers(g Gateway, from netip.Addr) bool {
	// call is what the gateway knows about the VIP's port. call.From has the callers' CIDRs that the routes allow, and
	// call.Admitted the part of them that the Service allows too.
	call, to := g.Inbound, w.Question.Packet
	routes := strings.Join(call.Routes, ", ")
	w.beginStep("consent", g.Node)
	switch {
	case len(call.Routes) == 0:
		found := fmt.Sprintf("%s is the VIP of no EgressRoute", to.Dst)
		w.add(Wrong, found, "a route with this VIP", "correct the address, or give a route this VIP")
		return false
	case len(call.From) == 0:
		found := fmt.Sprintf("EgressRoute %s has no callback on port %d/%s", routes, to.Port, to.Protocol)
		w.add(Wrong, found, "a callback with the port", "add the port and its callers to spec.callbacks")
		return false
	}
	w.ok("EgressRoute %s allows %s to connect to port %d/%s", routes, commaList(call.From), to.Port, to.Protocol)
	w.name = "service"
	if call.Service == "" {
		found := fmt.Sprintf("no Service uses port %d/%s of %s", to.Port, to.Protocol, to.Dst)
		cure := "create a Service with loadBalancerClass: sallyport.dev/vip, this port, and the route's name in the annotation sallyport.dev/egress-routes"
		if len(call.RefusedServices) > 0 {
			found, cure = firstFew(call.RefusedServices), "fix the reported problem"
		}
		w.add(Wrong, found, "a Service that answers", cure)
		return false
	}
	w.ok("Service %s answers", call.Service)
	if len(call.RefusedServices) > 0 {
		w.add(Note, firstFew(call.RefusedServices), "one Service for each port",
			"fix the reported problem, if that Service should answer")
	}
	w.name = "caller"
	switch {
	case !cidrs.Contain(call.From, from):
		found := fmt.Sprintf("%s is not among the allowed callers: %s", from, commaList(call.From))
		fix := "add it to from in spec.callbacks of EgressRoute " + routes
		w.add(Wrong, found, "a CIDR that contains the caller", fix)
		return false
	case !cidrs.Contain(call.Admitted, from):
		w.add(Wrong, fmt.Sprintf("Service %s allows fewer callers than the route, and %s is not among them: %s",
			call.Service, from, commaList(call.Admitted)),
			"a CIDR that contains the caller",
			"add it to spec.loadBalancerSourceRanges of the Service, or name the route that lists it in the Service's annotation")
		return false
	}
	w.ok("%s is an allowed caller", from)
	w.name = "ready pods"
	if len(call.Pods) == 0 {
		w.add(Wrong, fmt.Sprintf("no pod of Service %s is ready, so the caller's packets are dropped", call.Service), "one ready pod",
			"run kubectl describe pod, and check that the Service's selector and targetPort match the pods")
		return false
	}
	w.ok("%s", firstFew(strings.Split(commaList(call.Pods), ", ")))
	return true
}
