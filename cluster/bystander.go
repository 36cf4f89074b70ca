package cluster

import (
	"net/netip"
	"slices"
)

// A "bystander" is a pod that no fail-closed route selects, and that has no wrong annotation. It may start while its node's agent
// is down. The CNI plugin then asks the agent's source about the pod.

// APIAccess is how the CNI plugin reads the API server.
type APIAccess struct {
	Server string `json:"server"` // a URL
	CA     []byte `json:"ca"`     // in PEM; empty: the host's roots
	Token  string `json:"token"`
	// Uninstalled is true if the agent has seen its DaemonSet or its namespace being deleted.
	Uninstalled bool `json:"uninstalled"`
}

// Describes reports whether the Pod object is that of a container. A container without a UID is found by its addresses, and so is
// any container of a hand-written Pod.
func (p *Pod) Describes(uid string, addrs []netip.Addr) bool {
	if uid != "" && !p.isHandWritten() {
		return p.UID == uid
	}
	return !p.Ended && slices.ContainsFunc(addrs, func(addr netip.Addr) bool { return slices.Contains(p.Addrs, addr) })
}

// HasOnlyBystanders reports whether all of s.Pods are bystanders.
func (s Snapshot) HasOnlyBystanders() bool {
	if _, found := Build(s, nil); len(RoutelessPods(s.Pods, found)) > 0 {
		return false
	}
	sel := newSelection(s.failClosedRoutes(), s.Namespaces, new(problems))
	return !slices.ContainsFunc(s.Pods, func(p Pod) bool { return len(sel.class(&p).all) > 0 })
}

// AllowsOnlyBystanders reports whether a pod of the namespace is a bystander, whatever its labels. A pod's own annotation is
// unknown too, but can name no route that would allow the pod.
func (s Snapshot) AllowsOnlyBystanders(namespace string) bool {
	known := slices.IndexFunc(s.Namespaces, func(n Namespace) bool { return n.Name == namespace })
	mayAllow := func(r *Route) bool { return known < 0 || r.NamespaceSelector.Matches(s.Namespaces[known].Labels) }
	s.Pods = []Pod{{Namespace: namespace}}
	return !slices.ContainsFunc(s.failClosedRoutes(), mayAllow) && s.HasOnlyBystanders()
}

// failClosedRoutes includes the invalid routes, which block their pods.
func (s Snapshot) failClosedRoutes() (routes []*Route) {
	for i := range s.Routes {
		if !s.Routes[i].FailOpen {
			routes = append(routes, &s.Routes[i])
		}
	}
	for i := range s.Invalid {
		routes = append(routes, &Route{NamespaceSelector: s.Invalid[i].NamespaceSelector, PodSelector: &s.Invalid[i].PodSelector})
	}
	return routes
}

// WithBystanders gives each bystander the addresses that the CNI has given it, and takes them from all other pods. It does not
// change pods. unlisted are the addresses of the bystanders that pods lacks.
func WithBystanders(pods []Pod, bystanders []Arrival) (_ []Pod, unlisted []netip.Addr) {
	if len(bystanders) == 0 {
		return pods, nil
	}
	addrsOf := map[string][]netip.Addr{}
	taken := map[netip.Addr]bool{}
	for _, b := range bystanders {
		addrsOf[b.UID] = b.Addrs
		for _, addr := range b.Addrs {
			taken[addr] = true
		}
	}
	isTaken := func(addr netip.Addr) bool { return taken[addr] }
	pods = slices.Clone(pods)
	for i := range pods {
		switch p := &pods[i]; {
		case p.isHandWritten():
		case addrsOf[p.UID] != nil:
			p.Addrs = addrsOf[p.UID]
			delete(addrsOf, p.UID)
		case slices.ContainsFunc(p.Addrs, isTaken):
			p.Addrs = slices.DeleteFunc(slices.Clone(p.Addrs), isTaken)
		}
	}
	for _, addrs := range addrsOf {
		unlisted = append(unlisted, addrs...)
	}
	return pods, SortedAddrs(unlisted)
}

// OfExclusiveRoutes returns the names of those VIPs that have an exclusive route with a hostname.
func (n Names) OfExclusiveRoutes(routes []Route) Names {
	exclusive := Names{}
	for _, r := range routes {
		if r.Exclusive && slices.ContainsFunc(r.Destinations, func(d Destination) bool { return d.Host != "" }) {
			for _, vip := range r.VIPs {
				exclusive[vip] = n[vip]
			}
		}
	}
	return exclusive
}
