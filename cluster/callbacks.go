package cluster

import (
	"cmp"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"sort"
	"strings"
	"time"
)

// Callback is an entry of a route's spec.callbacks. It says which source CIDRs ("callers") may connect to the route's VIPs, and
// at which ports. Such an inbound connection is also called a callback.
type Callback struct {
	From  []netip.Prefix
	Ports []Port
}

// Service is a Kubernetes Service that asks to be reachable at the VIPs of routes.
type Service struct {
	Namespace, Name, UID string
	Created              time.Time
	Annotation           string         // the value of its annotation that names those routes
	Sources              []netip.Prefix // the source CIDRs that it allows; nil: all that the route allows
	Ports                []ServicePort
	NodePorts            bool // it has node ports, so anyone who reaches a node reaches it
	// Affinity is the timeout of sessionAffinity: ClientIP, or 0.
	Affinity time.Duration
	// Requested is spec.loadBalancerIP. It does not choose a VIP, and is only checked against those of the routes.
	Requested string
	// DefaultNodePorts means that the Service comes from a file, and would get node ports by default if that file were applied to
	// Kubernetes.
	DefaultNodePorts bool
}

// ServicePort is one port of a Service.
type ServicePort struct {
	Protocol Protocol
	Port     uint16
	Pods     []netip.AddrPort // the ready pods or, in a family without any, those that are terminating and still serving
}

// PlannedCallback is a port of a VIP whose inbound connections are DNATed to the pods of a Service.
type PlannedCallback struct {
	VIP      netip.Addr
	Protocol Protocol
	Port     uint16
	Route    uint16           // the ID of the route that allows the callers; see RouteAllowing
	From     []netip.Prefix   // sorted, none inside another; ports with the same callers share its memory
	Pods     []netip.AddrPort // sorted; none: no pod is ready
	Service  string           // namespace/name
	Affinity time.Duration    // see Service

	// Several routes may share a VIP, and each may allow callers. otherRoutes then has the ID of the allowing route for each CIDR
	// of From.
	otherRoutes map[netip.Prefix]uint16
}

// RouteAllowing returns the ID of the route that allows a CIDR of From.
func (c PlannedCallback) RouteAllowing(from netip.Prefix) uint16 {
	return cmp.Or(c.otherRoutes[from], c.Route)
}

// callbackAt returns the callback of a port of a VIP, or nil.
func callbackAt(callbacks []PlannedCallback, protocol Protocol, at netip.AddrPort) *PlannedCallback {
	i, found := slices.BinarySearchFunc(callbacks, PlannedCallback{VIP: at.Addr(), Protocol: protocol, Port: at.Port()}, compareCallbacks)
	if !found {
		return nil
	}
	return &callbacks[i]
}

func compareCallbacks(a, b PlannedCallback) int {
	return cmp.Or(a.VIP.Compare(b.VIP), cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Port, b.Port))
}

// ServiceFor returns the Service that the caller reaches at a port of a VIP, or "" if there is none.
func ServiceFor(callbacks []PlannedCallback, protocol Protocol, caller netip.Addr, at netip.AddrPort) string {
	if c := callbackAt(callbacks, protocol, at); c != nil && inRanges(c.From, caller) {
		return c.Service
	}
	return ""
}

// ServiceForEstablished is like ServiceFor, but lets an established connection survive a change of its route's VIP. route is the
// ID of the route that allowed the connection.
//
// For example, a caller is connected to 192.0.2.10:443, and the route moves to 192.0.2.11. The result is then the Service that
// the same caller would reach at 192.0.2.11:443.
func (p Plan) ServiceForEstablished(route uint16, protocol Protocol, caller netip.Addr, at netip.AddrPort) string {
	i := slices.IndexFunc(p.Routes, func(r PlannedRoute) bool { return r.ID == route })
	if i >= 0 && !slices.Contains(p.Routes[i].VIPs, at.Addr()) {
		for _, vip := range p.Routes[i].VIPs {
			if service := ServiceFor(p.Callbacks, protocol, caller, netip.AddrPortFrom(vip, at.Port())); service != "" {
				return service
			}
		}
	}
	return ServiceFor(p.Callbacks, protocol, caller, at)
}

// WithFormerVIPs returns the callbacks that decide which established connections may stay. These are the present ones (now), and
// those of the previous plan (before) whose Service has moved to another VIP.
//
// For example, a Service has moved from 192.0.2.10:443 to 192.0.2.11:443. The result has both ports, each with the Service's
// present callers and pods.
func WithFormerVIPs(before, now []PlannedCallback) []PlannedCallback {
	all := slices.Clone(now)
	for _, was := range before {
		if callbackAt(now, was.Protocol, netip.AddrPortFrom(was.VIP, was.Port)) != nil {
			continue
		}
		if i := slices.IndexFunc(now, func(c PlannedCallback) bool {
			return c.Service == was.Service && c.Protocol == was.Protocol && c.Port == was.Port && c.VIP.Is6() == was.VIP.Is6()
		}); i >= 0 {
			all = append(all, now[i])
			all[len(all)-1].VIP = was.VIP
		}
	}
	slices.SortFunc(all, compareCallbacks)
	return all
}

// inRanges reports whether one of the ranges, which are sorted and disjoint, contains the address.
func inRanges(ranges []netip.Prefix, addr netip.Addr) bool {
	i := sort.Search(len(ranges), func(i int) bool { return addr.Less(ranges[i].Addr()) })
	return i > 0 && ranges[i-1].Contains(addr)
}

// HasStaleEndpoint reports whether a UDP flow leads to a pod that is no longer an endpoint, and must move to another pod. at is
// the VIP and port that the flow was sent to. Without the move, the conntrack entry of a sender that keeps its source port would
// lead to the old pod forever. The result is false for other protocols, and if the port has no endpoint to move to.
func HasStaleEndpoint(callbacks []PlannedCallback, protocol Protocol, at, pod netip.AddrPort) bool {
	c := callbackAt(callbacks, protocol, at)
	return c != nil && c.isStaleEndpoint(pod)
}

// IsEndpoint reports whether a pod's port gets new connections to a port of a VIP.
func IsEndpoint(callbacks []PlannedCallback, protocol Protocol, at, pod netip.AddrPort) bool {
	c := callbackAt(callbacks, protocol, at)
	return c != nil && slices.Contains(c.Pods, pod)
}

func (c *PlannedCallback) isStaleEndpoint(pod netip.AddrPort) bool {
	_, answers := slices.BinarySearchFunc(c.Pods, pod, netip.AddrPort.Compare)
	return c.Protocol == UDP && len(c.Pods) > 0 && !answers
}

// MayLeaveStaleEndpoints reports whether a change of the callbacks can make HasStaleEndpoint true for a flow.
func MayLeaveStaleEndpoints(before, now []PlannedCallback) bool {
	pods, anyPod := StaleEndpoints(before, now)
	return anyPod || len(pods) > 0
}

// StaleEndpoints returns the pods for whose flows a change of the callbacks can make HasStaleEndpoint true. anyPod is true if a
// UDP port gets its first endpoints: flows may remain from any earlier pod, and before does not list those.
func StaleEndpoints(before, now []PlannedCallback) (pods []netip.Addr, anyPod bool) {
	for i := range now {
		c := &now[i]
		if c.Protocol != UDP || len(c.Pods) == 0 {
			continue
		}
		was := callbackAt(before, UDP, netip.AddrPortFrom(c.VIP, c.Port))
		if was == nil || len(was.Pods) == 0 {
			return nil, true
		}
		for _, pod := range was.Pods {
			if c.isStaleEndpoint(pod) {
				pods = append(pods, pod.Addr())
			}
		}
	}
	return pods, false
}

// AllowSameConnections reports whether two plans' callbacks allow the same connections: they have the same ports, callers and
// Services. It ignores which pods are ready.
func AllowSameConnections(before, now []PlannedCallback) bool {
	return slices.EqualFunc(before, now, func(a, b PlannedCallback) bool {
		return a.VIP == b.VIP && a.Protocol == b.Protocol && a.Port == b.Port && a.Service == b.Service && slices.Equal(a.From, b.From)
	})
}

// CallbackPods yields the pods that receive the VIP's callbacks, each with the VXLAN endpoint of its node.
func (p Plan) CallbackPods(vip netip.Addr) iter.Seq2[netip.Addr, netip.Addr] {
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

// ReserveGatewayPorts removes the callbacks on ports that the gateway itself uses at a VIP, and returns a Problem for each.
// These are the tunnel's UDP port, and the TCP port at which agents ask the holder for the addresses of FQDN destinations.
func (p *Plan) ReserveGatewayPorts(tunnel, namesPort uint16) []Problem {
	return append(p.ReservePort(UDP, tunnel, "the tunnel's port"), p.ReservePort(TCP, namesPort, "used by --names-port")...)
}

// ReservePort removes the callbacks on one port of the VIPs, and returns a Problem for each. otherUse says in the Problem's
// message what else needs the port.
func (p *Plan) ReservePort(protocol Protocol, port uint16, otherUse string) []Problem {
	var found problems
	p.Callbacks = slices.DeleteFunc(p.Callbacks, func(c PlannedCallback) bool {
		if c.Protocol != protocol || c.Port != port {
			return false
		}
		found.add(KindService.Named(c.Service), fmt.Sprintf("spec.ports[port=%d]", c.Port), CallbackPortTaken,
			"%s %d of %s is %s: choose another port", strings.ToUpper(c.Protocol.String()), c.Port, c.VIP, otherUse)
		return true
	})
	return found
}

func serviceObject(s *Service) Object { return KindService.Named(s.Namespace + "/" + s.Name) }
