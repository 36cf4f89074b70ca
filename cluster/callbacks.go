package cluster

import (
	"cmp"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// Callback is a route's consent to inbound connections: which callers may connect to its VIPs, and at which ports.
type Callback struct {
	From  []netip.Prefix
	Ports []Port
}

// Service is a Kubernetes Service that asks to be reachable at the VIPs of routes.
type Service struct {
	Namespace, Name, UID string
	Created              time.Time
	Annotation           string         // names of routes
	Sources              []netip.Prefix // the callers that it admits; none: all that the route admits
	Ports                []ServicePort
	NodePorts            bool // it has node ports, so anyone who reaches a node reaches it
}

// ServicePort is one port of a Service.
type ServicePort struct {
	Protocol Protocol
	Port     uint16
	Pods     []netip.AddrPort // the ready pods
}

// PlannedCallback is a port of a VIP that a Service answers at.
type PlannedCallback struct {
	VIP      netip.Addr
	Protocol Protocol
	Port     uint16
	Route    uint16           // the ID of the route that consents; see By
	From     []netip.Prefix   // sorted, none inside another
	Pods     []netip.AddrPort // sorted; none: no pod is ready
	Service  string           // namespace/name

	others map[netip.Prefix]uint16 // the ranges of From that another route of the VIP consents to, with that route's ID
}

// By returns the ID of the route that consents to a range of From.
func (c PlannedCallback) By(from netip.Prefix) uint16 { return cmp.Or(c.others[from], c.Route) }

// admit adds the callers of another route.
func (c *PlannedCallback) admit(from []netip.Prefix, route uint16) {
	for _, p := range from {
		if !slices.Contains(c.From, p) {
			if c.others == nil {
				c.others = map[netip.Prefix]uint16{}
			}
			c.others[p] = route
		}
	}
	c.From = normalize(slices.Concat(c.From, from))
}

// Answering returns the Service that the caller reaches at a port of a VIP, or "" if there is none.
func Answering(callbacks []PlannedCallback, protocol Protocol, caller netip.Addr, at netip.AddrPort) string {
	for _, c := range callbacks {
		if c.Port == at.Port() && c.VIP == at.Addr() && c.Protocol == protocol {
			if slices.ContainsFunc(c.From, func(from netip.Prefix) bool { return from.Contains(caller) }) {
				return c.Service
			}
			return ""
		}
	}
	return ""
}

// SameConsent reports whether two plans' callbacks have the same ports, callers and Services. It ignores which pods are
// ready.
func SameConsent(before, now []PlannedCallback) bool {
	return slices.EqualFunc(before, now, func(a, b PlannedCallback) bool {
		return a.VIP == b.VIP && a.Protocol == b.Protocol && a.Port == b.Port && a.Service == b.Service && slices.Equal(a.From, b.From)
	})
}

// Called yields the pods that answer at ports of the VIP, each with the tunnel end of its node.
func (p Plan) Called(vip netip.Addr) iter.Seq2[netip.Addr, netip.Addr] {
	var called []netip.Addr
	for _, c := range p.Callbacks {
		for _, pod := range c.Pods {
			if c.VIP == vip {
				called = append(called, pod.Addr())
			}
		}
	}
	return func(yield func(pod, node netip.Addr) bool) {
		for _, pod := range SortedAddrs(called) {
			if node, known := p.NodeOf(pod); known && !yield(pod, node) {
				return
			}
		}
	}
}

// SparePorts removes the callbacks on ports that the gateway itself uses at a VIP, and returns a Problem for each: the
// tunnel's UDP port, and the TCP port at which nodes ask for the addresses of host names.
func (p *Plan) SparePorts(tunnel, names uint16) []Problem {
	var found problems
	p.Callbacks = slices.DeleteFunc(p.Callbacks, func(c PlannedCallback) bool {
		var whose string
		switch {
		case c.Protocol == UDP && c.Port == tunnel:
			whose = "the tunnel's"
		case c.Protocol == TCP && c.Port == names:
			whose = "that of --names-port"
		default:
			return false
		}
		found.add(KindService.Named(c.Service), fmt.Sprintf("spec.ports[port=%d]", c.Port), PortTaken, "%s %d of %s is %s: choose another port", strings.ToUpper(c.Protocol.String()), c.Port, c.VIP, whose)
		return true
	})
	return found
}

// Reasons of Problems of Services.
const (
	PortTaken  Reason = "PortTaken"  // another Service has the port of the VIP
	NodePorts  Reason = "NodePorts"  // node ports bypass the list of callers
	NoReadyPod Reason = "NoReadyPod" // no pod is ready to answer
	Unreached  Reason = "Unreached"  // a node does not let callers reach its pods
)

func serviceObject(s *Service) Object { return KindService.Named(s.Namespace + "/" + s.Name) }

// callbacks assigns the ports of the routes' VIPs to the Services. The oldest Service goes first; namespace and name
// break ties.
func (sel *selection) callbacks(services []Service, plan *Plan) []PlannedCallback {
	ordered := make([]*Service, len(services))
	for i := range services {
		ordered[i] = &services[i]
	}
	slices.SortFunc(ordered, func(a, b *Service) int {
		return cmp.Or(a.Created.Compare(b.Created), strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name), strings.Compare(a.UID, b.UID))
	})
	taken := map[vipPort]*PlannedCallback{}
	for _, s := range ordered {
		ns := sel.namespace(s.Namespace)
		routes, wrong := sel.resolve(ns, sel.annotation(s.Annotation))
		for _, w := range wrong {
			sel.report(serviceObject(s), s.Namespace, w)
		}
		if len(routes) == 0 && len(wrong) == 0 {
			sel.found.add(serviceObject(s), annotationField, NotAllowed, "it names no EgressRoute, whose VIP it would be reached by: write the route's name")
		}
		for _, i := range routes {
			for _, p := range s.Ports {
				sel.openPort(s, i, p, plan, taken)
			}
		}
	}
	var planned []PlannedCallback
	for _, c := range taken {
		planned = append(planned, *c)
	}
	slices.SortFunc(planned, func(a, b PlannedCallback) int {
		return cmp.Or(a.VIP.Compare(b.VIP), cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Port, b.Port))
	})
	return planned
}

// vipPort is a port of a VIP. Only one Service can have it.
type vipPort struct {
	vip      netip.Addr
	protocol Protocol
	port     uint16
}

// openPort gives a port of the route's VIPs to the Service, for the callers that the route consents to.
func (sel *selection) openPort(s *Service, route int, p ServicePort, plan *Plan, taken map[vipPort]*PlannedCallback) {
	r := sel.routes[route]
	report := func(reason Reason, format string, args ...any) {
		sel.found.add(serviceObject(s), fmt.Sprintf("spec.ports[port=%d]", p.Port), reason, format, args...)
	}
	from := r.callers(p.Protocol, p.Port)
	if len(from) == 0 {
		report(NotAllowed, "%s has no callback on port %d/%s: add it to its spec.callbacks, or use a port that is there%s",
			routeObject(r.Name), p.Port, p.Protocol, r.describeCallbackPorts())
		return
	}
	if s.Sources != nil {
		if from = intersect(from, normalize(slices.Clone(s.Sources))); len(from) == 0 {
			report(NotAllowed, "nobody is in both its spec.loadBalancerSourceRanges and the callbacks of %s: make them agree", routeObject(r.Name))
			return
		}
	}
	name, id, opened := s.Namespace+"/"+s.Name, plan.Routes[route].ID, false
	for _, vip := range r.VIPs() {
		callers := slices.DeleteFunc(slices.Clone(from), func(p netip.Prefix) bool { return p.Addr().Is6() != vip.Is6() })
		if len(callers) == 0 {
			continue
		}
		at := vipPort{vip, p.Protocol, p.Port}
		if other := taken[at]; other != nil {
			if other.Service == name {
				other.admit(callers, id)
			} else {
				report(PortTaken, "port %d/%s of %s is %s's, the older: choose another port, or another route", p.Port, p.Protocol, vip, KindService.Named(other.Service))
			}
			continue
		}
		pods := slices.DeleteFunc(slices.Clone(p.Pods), func(a netip.AddrPort) bool {
			_, known := plan.NodeOf(a.Addr())
			return a.Addr().Is6() != vip.Is6() || !known
		})
		slices.SortFunc(pods, netip.AddrPort.Compare)
		other := func(a netip.AddrPort) bool { return a.Addr().Is6() != vip.Is6() }
		switch called := netip.AddrPortFrom(vip, p.Port); {
		case len(pods) > 0:
		case slices.ContainsFunc(p.Pods, other): // a Service has one family unless it asks for both
			report(NoReadyPod, "its pods are ready in the other address family only, so callbacks to %s wait: set ipFamilyPolicy: PreferDualStack, or take the callers of that family from %s",
				called, routeObject(r.Name))
		default:
			report(NoReadyPod, "no pod of its own address is ready, so callbacks to %s wait", called)
		}
		taken[at] = &PlannedCallback{VIP: vip, Protocol: p.Protocol, Port: p.Port, Route: id, From: callers, Pods: slices.Compact(pods), Service: name}
		opened = true
	}
	if s.NodePorts && opened {
		sel.found.add(serviceObject(s), "spec.ports", NodePorts,
			"whoever reaches a node gets to it by its node ports, past the list of callers: set allocateLoadBalancerNodePorts: false, and remove the nodePort of each port")
	}
}

// callers returns the ranges that may connect to the port, sorted.
func (r *Route) callers(protocol Protocol, port uint16) (from []netip.Prefix) {
	for _, c := range r.Callbacks {
		if slices.ContainsFunc(c.Ports, func(p Port) bool { return p.Protocol == protocol && p.First <= port && port <= p.Last }) {
			from = append(from, c.From...)
		}
	}
	return normalize(from)
}

// describeCallbackPorts lists the ports of the route's callbacks, for a message.
func (r *Route) describeCallbackPorts() string {
	var ports []string
	for _, c := range r.Callbacks {
		for _, p := range c.Ports {
			if text := p.String(); !slices.Contains(ports, text) {
				ports = append(ports, text)
			}
		}
	}
	if len(ports) == 0 {
		return ""
	}
	if more := len(ports) - maxNamed; more > 0 {
		ports = append(ports[:maxNamed], "others")
	}
	return " (" + strings.Join(ports, ", ") + ")"
}

// intersect returns the ranges that lie in both a and b, normalized.
func intersect(a, b []netip.Prefix) (both []netip.Prefix) {
	for _, p := range a {
		for _, q := range b {
			switch {
			case covers(p, q):
				both = append(both, q)
			case covers(q, p):
				both = append(both, p)
			}
		}
	}
	return normalize(both)
}
