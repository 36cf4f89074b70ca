package cluster

import (
	"net/netip"
	"slices"
	"sort"
)

// PodFilter decides which pods a gateway must keep in memory, so that it need not keep all pods of the cluster. The function
// Build turns the kept pods into the gateway's plan. Its result must be the same as with all pods: the same selected pods,
// inbound connections (callbacks), Problems and Notes. For that, the gateway keeps:
//   - the pods for which Needs is true,
//   - the pods at Snapshot.ReferencedAddrs,
//   - one example pod for each Fact, such as "pods are dual-stack",
//   - the pods that share an address with any of them.
//
// A PodFilter is not safe for concurrent use.
type PodFilter struct {
	node          string
	callbacks     bool // a route allows inbound connections
	namespaces    []Namespace
	sel           *selection // matches pods against the routes' selectors
	foreignLabels []string   // keys that a podSelector requires, but that are a namespace's or Cilium's, not a pod's

	ownCIDRs     reserved // the cluster's own CIDRs
	destinations []Destination
	// bounds divides the address space into intervals, so that all addresses of an interval are in the same destinations. It has
	// the sorted addresses at which a destination or one of its exceptions begins or ends. 203.0.113.0/24, for example, adds
	// 203.0.113.0 and 203.0.114.0. covered caches whether any destination contains an interval, by the index of its upper bound.
	bounds  []netip.Addr
	covered map[int]bool
}

// Fact is a property of the cluster that one example pod is enough to show, such as "pods are dual-stack".
type Fact struct {
	kind factKind
	n    int
}

type factKind int

const (
	anyPod factKind = iota
	dualStackPod
	foreignLabel  // a pod has the label PodFilter.foreignLabels[n]
	addressedPod  // a pod has an address of n bits; the check of rp_filter needs one such address
	localPod      // a pod on this node has an address of n bits; the pods' MTU is read from such a pod
	inDestination // a pod's address is in a destination, in the interval that ends at PodFilter.bounds[n]
)

// NamedInProblem reports whether the fact causes a Problem whose message names a pod. Of all pods that show the fact, Build names
// the one with the lowest address. So the gateway must keep that pod as the example, and not just any.
func (f Fact) NamedInProblem() bool { return f.kind == inDestination }

// NewPodFilter returns the PodFilter of the gateway on a node. It depends only on the Snapshot's Routes, Namespaces, Nodes and
// InternalRanges.
func NewPodFilter(s Snapshot, node string) *PodFilter {
	var ignored problems // Build reports these
	routes := byPrecedence(s.Routes, &ignored)
	c := &PodFilter{node: node, namespaces: s.Namespaces, sel: newSelection(routes, s.Namespaces, &ignored), covered: map[int]bool{}}
	c.ownCIDRs = reservedRanges(nodesOf(s.Nodes, &ignored), vipsOf(routes), nil, s.InternalRanges())
	for _, r := range routes {
		c.callbacks = c.callbacks || len(r.Callbacks) > 0
		if r.PodSelector != nil {
			c.foreignLabels = append(c.foreignLabels, slices.DeleteFunc(r.PodSelector.requiredKeys(), func(key string) bool {
				_, advice := labelOrigin(key)
				return advice == "" || slices.Contains(c.foreignLabels, key)
			})...)
		}
		// If a route lists 0.0.0.0/0, it also matches the public IPv6 addresses, and vice versa. Those are "implied".
		for _, d := range slices.Concat(r.Destinations, r.implied(nil)) {
			if d.Host != "" {
				continue
			}
			d.Except = normalize(d.Except)
			c.destinations = append(c.destinations, d)
			for _, p := range append(slices.Clip(d.Except), d.CIDR) {
				c.bounds = append(c.bounds, p.Masked().Addr(), lastAddr(p).Next())
			}
		}
	}
	c.bounds = SortedAddrs(append(c.bounds, netip.IPv6Unspecified())) // "::" separates IPv4 from IPv6
	return c
}

// maxCachedClasses bounds the caches of PodFilter.sel. Pods that the routes cannot tell apart form a class, and sel caches the
// routes of each class. The caches would grow for ever if a selector looks at a label with ever new values, such as a Job's name.
const maxCachedClasses = 1 << 15

// Needs reports whether the gateway must keep the pod for its own sake, and not just as an example of a Fact.
func (c *PodFilter) Needs(p *Pod) bool {
	if len(c.sel.classes) > maxCachedClasses {
		c.sel = newSelection(c.sel.routes, c.namespaces, new(problems))
	}
	class := c.sel.class(p)
	// A pod is needed if:
	//   - it has a route (class.all),
	//   - it has a Problem: its annotation names an unusable route, has a misspelt key, or is written as a label,
	//   - it is on this node, and so may connect to a VIP for which a route allows inbound connections, or
	//   - a podSelector matches it, but its Namespace is unknown.
	hasRoutes := len(class.all) > 0 || len(class.unusable) > 0
	hasMistake := p.MisspeltKey != "" || p.Labels[annotation] != ""
	mayCallVIP := c.callbacks && p.Node == c.node
	if hasRoutes || hasMistake || mayCallVIP {
		return true
	}
	return !c.sel.namespace(p.Namespace).known && len(c.sel.matchedRoutes[c.sel.podMatchIndex(p.Labels)]) > 0
}

// Facts calls found for each Fact that the pod shows, with the address that shows it, if any.
func (c *PodFilter) Facts(p *Pod, found func(Fact, netip.Addr)) {
	found(Fact{kind: anyPod}, netip.Addr{})
	for i, key := range c.foreignLabels {
		if _, has := p.Labels[key]; has {
			found(Fact{foreignLabel, i}, netip.Addr{})
		}
	}
	if !p.HostNetwork && bothFamilies(p.Addrs, func(a netip.Addr) netip.Addr { return a }) {
		found(Fact{kind: dualStackPod}, netip.Addr{})
	}
	if p.Ended || p.HostNetwork {
		return
	}
	for _, addr := range p.Addrs {
		found(Fact{addressedPod, addr.BitLen()}, addr)
		if p.Node == c.node {
			found(Fact{localPod, addr.BitLen()}, addr)
		}
		if bound, covered := c.boundAfter(addr); covered {
			if _, excluded := c.ownCIDRs.containing(addr); !excluded {
				found(Fact{inDestination, bound}, addr)
			}
		}
	}
}

// boundAfter returns the index of the first bound above the address, and whether a destination has the address.
func (c *PodFilter) boundAfter(addr netip.Addr) (bound int, covered bool) {
	bound = sort.Search(len(c.bounds), func(i int) bool { return addr.Less(c.bounds[i]) })
	covered, known := c.covered[bound]
	if !known {
		covered = slices.ContainsFunc(c.destinations, func(d Destination) bool { return d.Contains(addr) })
		c.covered[bound] = covered
	}
	return bound, covered
}

// ReferencedAddrs returns the endpoints of the Services and the addresses of the hostnames. Build asks whether pods have them.
func (s Snapshot) ReferencedAddrs() (all []netip.Addr) {
	for _, service := range s.Services {
		for _, port := range service.Ports {
			for _, endpoint := range port.Pods {
				all = append(all, endpoint.Addr())
			}
		}
	}
	for _, names := range s.Names {
		for _, addrs := range names {
			all = append(all, addrs...)
		}
	}
	return all
}
