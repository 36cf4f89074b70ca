package cluster

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/internal/inet"
)

// Notes returns what may surprise the author of a route, about its address families, selectors and wildcards. Notes
// are not errors: each case may be intended. The Snapshot must have the pods of all nodes.
func Notes(s Snapshot) []Problem {
	var found problems
	isDualStack := s.dualStack()
	for i := range s.Routes {
		r := &s.Routes[i]
		var blocked []string                    // the CIDRs of a family in which the route has no VIP
		families := map[inet.Family]bool{}      // the address families of the route's CIDRs
		hasFQDN, hasDefaultCIDR := false, false // a default CIDR is 0.0.0.0/0 or ::/0
		for _, d := range r.Destinations {
			if hasFQDN = hasFQDN || d.Host != ""; d.Host != "" {
				continue
			}
			family := inet.FamilyOf(d.CIDR.Addr())
			families[family] = true
			hasDefaultCIDR = hasDefaultCIDR || d.isEverything()
			if len(addrsOfFamily(family, r.VIPs)) == 0 {
				blocked = append(blocked, d.CIDR.String())
			}
		}
		if len(blocked) > 0 {
			lacks := inet.FamilyOf(r.VIP()).Other()
			found.add(routeObject(r.Name), "spec.destinations", FamilyBlocked,
				"blocked for the route's pods, because the route has no %s VIP: %s; dual-stack clients fall back to the other address family at once", lacks, strings.Join(blocked, ", "))
		}
		// If the pods have both families and the route lists only one, say what happens to the other. found.bypass is found.add
		// for a note about traffic that leaves without the VIP.
		if isDualStack && len(families) == 1 && !hasFQDN {
			has, lacks := inet.IPv4, inet.IPv6
			if families[inet.IPv6] {
				has, lacks = lacks, has
			}
			switch {
			case !hasDefaultCIDR:
				found.add(routeObject(r.Name), "spec.destinations", FamilyNotCovered,
					"only %s CIDRs, but the cluster's pods also have %s: connections to a partner's %[2]s address use the node's IP; add the partner's %[2]s CIDR, which is blocked if the route has no %[2]s VIP",
					has, lacks)
			case len(addrsOfFamily(lacks, r.VIPs)) == 0:
				found.add(routeObject(r.Name), "spec.destinations", FamilyBlocked,
					"all %s addresses imply all public %s addresses, which are blocked for the route's pods, because the route has no %[2]s VIP; dual-stack clients fall back to %[1]s at once",
					has, lacks)
			}
		}
	}
	s.noteUnmatchedSelectors(&found)
	s.noteSharedPodCIDRs(&found)
	s.noteSubnetsOutsidePodCIDRs(&found)
	return SortProblems(append(found, TooManyWildcards(s)...))
}

// noteUnmatchedSelectors adds a note for each selector that selects nothing. It is only a note because routes are often
// created before their pods.
func (s Snapshot) noteUnmatchedSelectors(found *problems) {
	if len(s.Pods) == 0 {
		return
	}
	var ignored problems // Build reports these
	sel := newSelection(byPrecedence(s.Routes, &ignored), s.Namespaces, &ignored)
	// selects says of each route whether it selects a pod. That takes a matching podSelector, and a namespace that the route
	// admits. A pod whose Namespace is unknown counts as admitted.
	selects := make([]bool, len(sel.routes))
	for i := range s.Pods {
		ns, matchIndex := sel.namespace(s.Pods[i].Namespace), sel.podMatchIndex(s.Pods[i].Labels)
		for _, r := range sel.matchedRoutes[matchIndex] { // the routes whose podSelector matches the pod
			selects[r] = selects[r] || !ns.known || sel.admitted(ns, r)
		}
	}
	for i, r := range sel.routes {
		admits := sel.admits[i] // the route's namespaceSelector
		switch {
		case !admits.empty() && !slices.ContainsFunc(s.Namespaces, func(ns Namespace) bool { return admits.matches(ns.Labels) }):
			found.add(routeObject(r.Name), "spec.namespaceSelector", SelectsNoNamespace,
				"matches no namespace, so the route selects no pods: label the namespace, or correct the selector")
		case r.PodSelector != nil && !selects[i]:
			found.add(routeObject(r.Name), "spec.podSelector", SelectsNoPod,
				"matches no pod in the permitted namespaces: pods use the node's IP until their labels match")
		}
	}
}

// dualStack reports whether pods have addresses of both families.
func (s Snapshot) dualStack() bool {
	return slices.ContainsFunc(s.Nodes, func(n Node) bool {
		return bothFamilies(n.PodCIDRs, netip.Prefix.Addr)
	}) || slices.ContainsFunc(s.Pods, func(p Pod) bool {
		return !p.HostNetwork && bothFamilies(p.Addrs, func(a netip.Addr) netip.Addr { return a })
	})
}

func bothFamilies[T any](all []T, addr func(T) netip.Addr) bool {
	return len(all) > 1 && slices.ContainsFunc(all[1:], func(t T) bool { return addr(t).Is6() != addr(all[0]).Is6() })
}
