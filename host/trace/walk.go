package trace

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
)

// walk builds the report of `sallyport trace`, which follows one packet and says where its path is broken. The embedded Facts are
// what the API server, the agent of the pod's node and the gateways have answered. Each method checks one part of the path, and
// appends its results to steps.
type walk struct {
	Facts
	steps []Step
	name  string // of the current step
	where string // the node that the current step is about, or the API
	// sawWorkingConnection is true if the holder has SNATed a connection of the pod to the destination, and replies have
	// reached the pod's node.
	sawWorkingConnection bool
}

// add appends a result for the current step: what was found, what was expected, and how to fix it.
func (w *walk) add(v Verdict, found, expected, fix string) {
	w.steps = append(w.steps, Step{Name: w.name, Where: w.where, Verdict: v, Found: found, Expected: expected, Cure: fix})
}

// ok appends a passed result for the current step.
func (w *walk) ok(format string, args ...any) { w.add(OK, fmt.Sprintf(format, args...), "", "") }

// ifPlainHosts returns the advice on hosts without Kubernetes, and "" in a cluster.
func (w *walk) ifPlainHosts(advice string) string {
	if w.API != nil {
		return ""
	}
	return advice
}

// beginStep sets the name and the place of the step that add and ok report on.
func (w *walk) beginStep(name, where string) *walk {
	w.name, w.where = name, where
	return w
}

// Walk judges each decision in the order in which a packet meets them. It stops at a step that makes the later ones
// meaningless. f.Question describes the packet that the user asked about.
func Walk(f Facts) Report {
	// Agent.View is what the agent's cached cluster state says about the pod and the packet. Take the pod's name from there,
	// because the user may have given only its address.
	if f.Agent != nil && f.Agent.View.Name != "" {
		f.Question.Namespace = f.Agent.View.Namespace
		f.Question.Pod = f.Agent.View.Name
	}
	w := &walk{Facts: f}
	switch {
	case f.Question.From.IsValid(): // a callback: an inbound connection from an external client to a VIP
		w.call()
	case !w.pod(): // the pod cannot be traced, and the step says why
	case len(w.Agent.Callers) > 0: // the pod connects to a VIP
		w.hairpin()
	case w.selection() && w.node(): // the pod connects to a partner
		w.gateways()
	}
	w.probe()
	// If the pod has dialled a Service, the steps have followed the Service's endpoint. The report names the Service.
	if f.Dialled != (cluster.Packet{}) {
		f.Question.Packet = f.Dialled
	}
	r := reportOf(f.Question, w.steps)
	if r.FirstWrong == 0 { // no step is wrong
		r.WhyUnproven = w.whyUnproven()
	}
	return r
}

// whyUnproven says why no connection proves that the path works, or returns "" if one does. Correct rules are no proof: a
// firewall or the partner may still reject the VIP.
func (w *walk) whyUnproven() string {
	probeWorked := w.Probe != nil && w.Probe.Connected && w.Probe.Error == ""
	switch {
	case w.sawWorkingConnection || probeWorked:
		return ""
	case w.Question.From.IsValid():
		return "trace checks only the rules for a callback: connect from " + w.Question.From.String() + " to test it"
	case w.Probe != nil && w.Probe.Connected:
		return "the server closed the probe's connection"
	case w.Probe != nil:
		return "the probe got no answer"
	case w.Agent != nil && len(w.Agent.Callers) > 0:
		return "trace checks only the rules for a pod's call to a VIP: add --probe to connect"
	}
	return "conntrack has no answered connection of the pod to this destination through the VIP: add --probe to open one"
}

// pod adds the steps about the pod itself. It reports whether the pod exists, can use a route and is known to the agent.
func (w *walk) pod() bool {
	name := w.Question.name()
	if api := w.API; api != nil {
		w.beginStep("pod", "API")
		switch {
		case !api.Found:
			w.add(Wrong, "there is no Pod "+name, "a running pod", "correct the name or the namespace")
			return false
		case api.Node == "" || len(api.Addrs) == 0:
			found := fmt.Sprintf("Pod %s is %s and has no address yet", name, api.Phase)
			w.add(Wrong, found, "a running pod", "wait for it, or see kubectl describe pod")
			return false
		}
		w.ok("Pod %s is on node %s with address %s", name, api.Node, commaList(api.Addrs))
	}
	if w.Agent == nil {
		w.beginStep("agent", "")
		why := "no agent of the pod's node was queried"
		for _, s := range w.Silent {
			if s.Program == "agent" {
				w.where, why = s.Where, "it does not answer: "+s.Why
			}
		}
		fix := "start the agent" + w.ifPlainHosts(", or query its host too with --http ssh://HOST") + "; the remaining steps need its answer"
		w.add(Unknown, why, "an agent on the pod's node", fix)
		return false
	}
	w.beginStep("agent's view", w.Agent.Node)
	view := w.Agent.View
	switch {
	case !view.Found && w.Question.Source().IsValid() && w.Agent.ApplyError == "":
		w.add(Wrong, "no Pod has the address "+name, "a Pod with that address, or with its subnet",
			"attach the container to a network that a Pod stands for, or add a Pod to the manifests")
	case !view.Found:
		found := "Pod " + name + " is not in the agent's cluster state"
		if w.Agent.ApplyError != "" {
			found += "; " + w.Agent.ApplyError
		}
		w.add(Wrong, found, "the pod", "correct the name, or check --source; if the API server has the pod, read the agent's log to see why its state is stale")
	case view.HostNetwork:
		w.add(Wrong, "the pod uses hostNetwork",
			"an address of its own", "remove hostNetwork from the pod, or use the proxy: the node's own traffic is never steered")
	case view.Ended:
		w.add(Wrong, "the pod has ended", "a running pod", "trace a running pod")
	case w.Agent.InterfaceGone:
		w.add(Wrong, "the interface of the pod's address is gone from the node", "an interface that leads to the pod's address",
			"delete the pod if it no longer runs; if its sandbox was recreated, the agent finds the address again after 10 s")
	case len(view.Addrs) == 0:
		w.add(Wrong, "the pod has no address", "an address", "wait for it, or see the CNI's log")
	case w.API != nil && !slices.Contains(w.API.Addrs, view.Addrs[0]):
		w.add(Wrong, fmt.Sprintf("the agent has address %s for the pod, but the API server has %s",
			commaList(view.Addrs), commaList(w.API.Addrs)),
			"the API server's address", "read the agent's log to see why its cluster state is stale")
	case view.Disputed:
		w.add(Wrong, fmt.Sprintf("another pod has address %s, too", view.Addr), "an address that only one pod has", disputedAddrFix)
	default:
		addrs := commaList(view.Addrs)
		if len(view.Subnets) > 0 {
			addrs += ", as part of " + commaList(view.Subnets)
		}
		w.ok("Pod %s has address %s", name, addrs)
		if !w.Agent.Live {
			w.add(Note, "the agent uses its saved cluster state, because --source is unavailable",
				"the current cluster state", "check the API server or the --source directory")
		}
		return true
	}
	return false
}

const disputedAddrFix = "delete the pod that no longer runs; on plain hosts, give each host its own subnet"

// ftpPort is the port of FTP's control connections.
const ftpPort = 21

// selection reports whether a route matches the packet. If none does, it adds the step at which the closest route failed.
func (w *walk) selection() bool {
	// view.Route is the route that matches, or "". view.Candidates has a verdict for each route that selects the pod or has the
	// destination.
	view, to := w.Agent.View, w.Question.Packet.String()
	if w.Dialled != (cluster.Packet{}) {
		to += ", the endpoint of Service " + w.Dialled.String()
	}
	if view.Route != "" {
		i := slices.IndexFunc(view.Candidates, func(c cluster.RouteVerdict) bool { return c.Route == view.Route })
		if i >= 0 {
			w.beginStep("selection", w.Agent.Node).ok("EgressRoute %s selects the pod by %s", view.Route, view.Candidates[i].SelectedBy)
			w.beginStep("access", w.Agent.Node).ok("EgressRoute %s allows namespace %s", view.Route, w.Question.Namespace)
		}
		if !view.VIP.IsValid() {
			w.familyWithoutVIP(to)
			return false
		}
		vip := view.VIP.String()
		if view.Source.IsValid() { // the route is SNATed to an address of the VIP's block, a CIDR that moves with the VIP
			vip += fmt.Sprintf(" and %s of its block", view.Source)
		}
		if len(view.Pool) > 0 {
			vip += fmt.Sprintf(", the pod's VIP in a pool of %d", len(view.Pool))
		}
		w.beginStep("destination", w.Agent.Node).ok("EgressRoute %s matches %s, with VIP %s", view.Route, to, vip)
		w.hostnameShadowed()
		if p := w.Question.Packet; p.Protocol == cluster.TCP && p.Port == ftpPort {
			w.add(Note, "port 21 is FTP, whose active mode does not work through a VIP: the server would have to connect to the pod",
				"passive mode",
				"configure the client for passive mode (PASV, EPSV), and add the server's passive ports to the route")
		}
		if w.Question.Packet.Protocol == cluster.SCTP {
			w.add(Note, "SCTP associations are not replicated: when the VIP moves, they stall until the pod's next HEARTBEAT",
				"a short heartbeat interval",
				"lower net.sctp.hb_interval in the pod")
		}
		return true
	}
	// No route matches. Sort the candidates into three lists:
	//   - selecting: routes that select the pod and allow its namespace, but lack the destination;
	//   - badlyAnnotated: routes that an annotation names, but that do not exist or do not allow the namespace;
	//   - alternatives: routes that allow the namespace and have the destination, but do not select the pod.
	var badlyAnnotated, selecting []cluster.RouteVerdict
	var alternatives []string
	for _, c := range view.Candidates {
		switch {
		case c.SelectedBy != "" && c.Exists && c.AdmitsNamespace:
			selecting = append(selecting, c)
		case c.SelectedBy != "":
			badlyAnnotated = append(badlyAnnotated, c)
		case c.AdmitsNamespace:
			alternatives = append(alternatives, c.Route)
		}
	}
	// A route that does not allow the namespace has another team's egress IP, so no advice may lead to it.
	otherRouteAdvice := "ask the platform team for a route that allows namespace " + w.Question.Namespace + " and has the destination"
	if len(alternatives) > 0 {
		otherRouteAdvice = "annotate the pod with sallyport.dev/egress-routes; routes that allow its namespace and have the destination: " + strings.Join(alternatives, ", ")
	}
	// Put first the route that the annotation most likely meant for this packet.
	slices.SortStableFunc(badlyAnnotated, func(a, b cluster.RouteVerdict) int { return rank(a) - rank(b) })
	annotatedRouteMatches := func() bool { return badlyAnnotated[0].Exists && badlyAnnotated[0].WhyNoMatch == "" }
	switch {
	// Blame the annotation if no usable route selects the pod, or if the annotated route has the destination.
	case len(badlyAnnotated) > 0 && (len(selecting) == 0 || annotatedRouteMatches()):
		c := badlyAnnotated[0]
		if !c.Exists {
			found := fmt.Sprintf("%s lists EgressRoute %s, which does not exist", c.SelectedBy, c.Route)
			w.beginStep("selection", w.Agent.Node).add(Wrong, found,
				"the name of an existing route", "create it, or correct the annotation sallyport.dev/egress-routes")
			break
		}
		w.beginStep("selection", w.Agent.Node).ok("EgressRoute %s selects the pod by %s", c.Route, c.SelectedBy)
		found := fmt.Sprintf("EgressRoute %s does not allow namespace %s", c.Route, w.Question.Namespace)
		w.beginStep("access", w.Agent.Node).add(Wrong, found,
			"a route that allows the namespace", "remove the route from the annotation; "+otherRouteAdvice)
	case len(selecting) > 0 && selecting[0].Block.IsValid():
		w.hostInBlock(selecting)
	case len(selecting) > 0 && selecting[0].Excluded(): // the destination is one of the cluster's own addresses
		w.beginStep("selection", w.Agent.Node).ok("EgressRoute %s selects the pod by %s", selecting[0].Route, selecting[0].SelectedBy)
		found := fmt.Sprintf("EgressRoute %s: %s", selecting[0].Route, selecting[0].WhyNoMatch)
		w.beginStep("destination", w.Agent.Node).add(Wrong, found, "an address that a route can match",
			"trace the partner's own address: no route can match this one (for a Service, connect from a pod first, so that the node knows the endpoint)")
	case len(selecting) > 0:
		var why []string
		for _, c := range selecting {
			why = append(why, fmt.Sprintf("EgressRoute %s: %s", c.Route, c.WhyNoMatch))
		}
		w.beginStep("selection", w.Agent.Node).ok("EgressRoute %s selects the pod by %s", selecting[0].Route, selecting[0].SelectedBy)
		fix := "add it to the route's destinations, or remove it from except (for a Service, connect from a pod first, so that the node knows the endpoint); or " + otherRouteAdvice
		cure := cmp.Or(w.unknownAddress(selecting), fix)
		w.beginStep("destination", w.Agent.Node).add(Wrong, strings.Join(why, "; "), "a destination of one of the pod's routes", cure)
	case len(alternatives) == 0:
		w.beginStep("selection", w.Agent.Node).add(Wrong, "no route selects the pod: no route with this destination allows namespace "+w.Question.Namespace,
			"a route that selects the pod", otherRouteAdvice)
	default:
		w.beginStep("selection", w.Agent.Node).add(Wrong, "no route selects the pod: neither it nor its namespace has the annotation, and no podSelector matches",
			"a route that selects the pod", otherRouteAdvice)
	}
	return false
}

// hostInBlock ends the walk of a packet to a host inside a block of egress IPs. selecting has the pod's routes.
func (w *walk) hostInBlock(selecting []cluster.RouteVerdict) {
	c, outcome, fix := selecting[0], "it does not get the VIP", "narrow the block, so that a route can match the host"
	if i := slices.IndexFunc(selecting, func(c cluster.RouteVerdict) bool { return c.Rejects }); i >= 0 {
		c, outcome = selecting[i], "the node rejects the connection"
		fix += "; or add the host to the route's except, to reach it with the node's IP"
	}
	w.beginStep("selection", w.Agent.Node).ok("EgressRoute %s selects the pod by %s", c.Route, c.SelectedBy)
	found := fmt.Sprintf("EgressRoute %s: %s, so %s", c.Route, c.WhyNoMatch, outcome)
	w.beginStep("destination", w.Agent.Node).add(Wrong, found, "an address outside the block", fix)
}

// rank orders routes by how likely they were meant for the packet: 0 matches it, 1 does not exist, 2 has other destinations.
// c.WhyNoMatch says why none of the route's destinations matches, so "" means that one does.
func rank(c cluster.RouteVerdict) int {
	switch {
	case c.Exists && c.WhyNoMatch == "":
		return 0
	case !c.Exists:
		return 1
	}
	return 2
}

func commaList[T fmt.Stringer](all []T) string {
	texts := make([]string, 0, len(all))
	for _, v := range all {
		texts = append(texts, v.String())
	}
	return strings.Join(texts, ", ")
}

// familyWithoutVIP ends the walk of a packet to a destination whose address family has no VIP in the matching route.
func (w *walk) familyWithoutVIP(to string) {
	family := "IPv4"
	if w.Question.Packet.Dst.Is6() {
		family = "IPv6"
	}
	w.beginStep("destination", w.Agent.Node).add(Wrong,
		fmt.Sprintf("EgressRoute %s matches %s, but has no %s VIP, so the node rejects the connection", w.Agent.View.Route, to,
			family),
		"a route with an "+family+" VIP",
		"add an "+family+" VIP to spec.vips, or let the client use the partner's address of the other family; "+
			"if the route only implies this family, listing a public "+family+" CIDR ends that: "+
			"see docs/reference/egressroute.md#ipv6-and-dual-stack")
}
