package cluster

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/internal/inet"
)

// This file is the step of Build that decides which pod each IP address belongs to, and so which routes apply to the address.

// podAddr is one address of one pod. Several pods may report the same address.
type podAddr struct {
	addr     netip.Addr
	pod      *Pod
	set      *routeSet // the pod's routes, as indexes; pods with the same routes share one set
	podIndex int32     // in Snapshot.Pods
}

// routes returns the pod's routes that apply to the address's family.
func (c podAddr) routes() []int {
	if c.addr.Is4() {
		return c.set.v4
	}
	return c.set.v6
}

// nonPodAddrs maps the addresses that can never be a pod's own to their owner: a Node, or "a VIP".
type nonPodAddrs map[netip.Addr]string

// newNonPodAddrs collects the nodes' addresses, the VIPs that routes use (vips), and those that the gateways are configured with.
func newNonPodAddrs(nodes map[string]*Node, vips, configuredVIPs []netip.Addr) nonPodAddrs {
	f := nonPodAddrs{}
	for _, v := range slices.Concat(vips, configuredVIPs) {
		f[v] = "a VIP"
	}
	for _, n := range nodes {
		for _, a := range n.Addrs {
			// Two nodes may have one address by mistake, which nodesOf reports. The name that sorts first then wins, so that
			// the result does not depend on the order of the map.
			if what := nodeObject(n.Name).String(); f[a] == "" || f[a] == "a VIP" || what < f[a] {
				f[a] = what
			}
		}
	}
	return f
}

// describe returns why an address cannot be a pod's, for a message, or "" if it can be.
func (f nonPodAddrs) describe(a netip.Addr) string {
	isNoUnicast := a.IsUnspecified() || a.IsMulticast()
	switch {
	case a.IsLoopback() || isNoUnicast || a.IsLinkLocalUnicast():
		return "not an address of a pod network"
	case f[a] == "":
		return ""
	case f[a] == "a VIP":
		return "a VIP"
	}
	return "an address of " + f[a]
}

// podAddrs returns the addresses of the pods that run on the pod network, sorted by address and then by pod. It also reports
// mistakes in the pods' annotations, and selected pods whose traffic cannot use a VIP. s.found collects those Problems.
func (s *selection) podAddrs(pods []Pod, nonPod nonPodAddrs) []podAddr {
	addrs := make([]podAddr, 0, len(pods))
	for i := range pods {
		p := &pods[i]
		if p.Ended {
			continue
		}
		if p.MisspeltKey != "" { // the pod has an annotation that looks like a typo of sallyport.dev/egress-routes
			s.reportMisspeltKey(podObject(p), p.MisspeltKey)
		}
		if p.Labels[annotation] != "" && !p.Annotated { // sallyport.dev/egress-routes is a label instead of an annotation
			s.reportLabel(podObject(p))
		}
		// A class is the result of route selection, shared by similar pods. c.all are the pod's routes, and c.unusable the
		// routes in its annotation that it cannot use.
		c := s.class(p)
		for _, w := range c.unusable {
			s.report(podObject(p), p.Namespace, w)
		}
		if p.HostNetwork {
			if len(c.all) > 0 {
				s.found.add(podObject(p), "spec.hostNetwork", PodHasHostAddress,
					"the pod shares its node's address, so %s cannot steer its traffic: remove hostNetwork, or remove the route from the pod",
					s.describeRoutes(c.all))
			}
			continue
		}
		for _, addr := range p.Addrs {
			if whose := nonPod.describe(addr); whose != "" {
				if len(c.all) > 0 {
					s.found.add(podObject(p), "status.podIPs", PodHasHostAddress,
						"%s is %s, so %s cannot steer the pod's traffic: correct the address, or use sallyport proxy for a process on the host's network",
						addr, whose, s.describeRoutes(c.all))
				}
				continue
			}
			addrs = append(addrs, podAddr{addr, p, c.routeSet, int32(i)})
		}
	}
	slices.SortFunc(addrs, func(a, b podAddr) int {
		if c := a.addr.Compare(b.addr); c != 0 {
			return c
		}
		return comparePods(a.pod, b.pod)
	})
	return addrs
}

// describeRoutes names the first route of a set for a message, and says if there are more.
func (s *selection) describeRoutes(set []int) string {
	name := routeObject(s.routes[set[0]].Name).String()
	if len(set) > 1 {
		name += " (and others)"
	}
	return name
}

func comparePods(a, b *Pod) int {
	return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name), strings.Compare(a.UID, b.UID))
}

// assignAddrs decides which pod each address belongs to, and counts each route's pods. It fills plan.Pods with the addresses that
// have routes, and plan.Members with the tunnel endpoint of each address's node.
func assignAddrs(plan *Plan, s *selection, addrs []podAddr, nodes map[string]*Node) {
	selected := 0
	for _, c := range addrs {
		if len(c.routes()) > 0 {
			selected++
		}
	}
	plan.Pods = make([]PlannedPod, 0, selected)
	plan.Members = make([]Member, 0, len(addrs))
	type podRoute struct {
		podIndex int32
		route    int
	}
	counted := map[podRoute]bool{} // so that a pod with several addresses counts once for a route
	for len(addrs) > 0 {
		// Take the next run of equal addresses. Its pods are the address's claimants, and usually there is only one.
		n := 1
		for n < len(addrs) && addrs[n].addr == addrs[0].addr {
			n++
		}
		claimants := addrs[:n]
		addrs = addrs[n:]
		if n > 1 {
			claimants = liveClaimants(claimants)
		}
		first, disputed := claimants[0], false
		routes := first.routes()
		if len(claimants) > 1 {
			first, routes, disputed = s.resolveDispute(claimants)
		}
		node := nodes[first.pod.Node]
		tunnelEnd := node.tunnelEnd(first.addr)
		if tunnelEnd.IsValid() && !disputed {
			plan.Members = append(plan.Members, Member{Addr: first.addr, Node: tunnelEnd})
		}
		if len(routes) == 0 {
			continue
		}
		plan.Pods = append(plan.Pods, PlannedPod{
			Addr: first.addr, Namespace: first.pod.Namespace, Name: first.pod.Name, UID: first.pod.UID,
			Node: first.pod.Node, Zone: node.zone(), Routes: routes, Disputed: disputed, Subnet: first.pod.subnetOf(first.addr),
		})
		for _, c := range claimants {
			for _, r := range c.routes() {
				if len(c.pod.Addrs) > 1 {
					key := podRoute{c.podIndex, r}
					if counted[key] {
						continue
					}
					counted[key] = true
				}
				plan.Routes[r].Pods++
			}
		}
		hasVIP := func(route int) bool {
			return len(addrsOfFamily(inet.FamilyOf(first.addr), plan.Routes[route].VIPs)) > 0
		}
		if !tunnelEnd.IsValid() && slices.ContainsFunc(routes, hasVIP) { // a family without a VIP needs no tunnel
			s.reportNoTunnelEnd(first, nodes)
		}
	}
}

// liveClaimants filters the pods that report the same address. It drops duplicates and, if any pod is live, the terminating ones.
func liveClaimants(claimants []podAddr) []podAddr {
	claimants = slices.CompactFunc(slices.Clone(claimants), func(a, b podAddr) bool { return comparePods(a.pod, b.pod) == 0 })
	live := func(c podAddr) bool { return !c.pod.Terminating }
	if slices.ContainsFunc(claimants, live) {
		claimants = slices.DeleteFunc(claimants, func(c podAddr) bool { return !live(c) })
	}
	return claimants
}

// resolveDispute handles an address that several pods report. It returns the pod to plan it for, the union of all their routes,
// and whether the address is disputed. It is disputed if the pods differ in their routes or their node, and gateways then drop
// its traffic.
func (s *selection) resolveDispute(claimants []podAddr) (first podAddr, routes []int, disputed bool) {
	first = claimants[0]
	selected := slices.IndexFunc(claimants, func(c podAddr) bool { return len(c.routes()) > 0 })
	if selected >= 0 {
		first = claimants[selected]
	}
	for _, c := range claimants {
		disputed = disputed || c.set != first.set || c.pod.Node != first.pod.Node
		routes = append(routes, c.routes()...)
	}
	slices.Sort(routes)
	routes = slices.Compact(routes)
	if len(routes) > 0 {
		consequence := "both have the same routes and node, so traffic is not affected"
		if disputed {
			consequence = "traffic that matches their routes is dropped until one of them is gone"
		}
		for _, c := range claimants {
			switch {
			case comparePods(c.pod, first.pod) == 0:
			case c.pod.isHandWritten() && first.pod.isHandWritten():
				s.found.add(podObject(first.pod), "status.podIPs", PodAddressShared,
					"%s is also the address of %s; %s: give each Pod its own addresses, and each host its own subnet",
					sharedAddrs(first, c), podObject(c.pod), consequence)
			default:
				s.found.add(podObject(first.pod), "status.podIPs", PodAddressShared,
					"%s is also the address of %s; %s: delete the pod that no longer runs",
					sharedAddrs(first, c), podObject(c.pod), consequence)
			}
		}
	}
	return first, routes, disputed
}

// reportNoTunnelEnd adds a Problem for a selected pod that replies cannot be sent to.
func (s *selection) reportNoTunnelEnd(c podAddr, nodes map[string]*Node) {
	const consequence = "replies to the pod cannot be sent"
	switch n := nodes[c.pod.Node]; {
	case c.pod.Node == "":
		s.found.add(podObject(c.pod), "spec.nodeName", PodNodeUnknown,
			"%s has an address but no node, %s: set spec.nodeName", podObject(c.pod), consequence)
	case n == nil:
		s.found.add(podObject(c.pod), "spec.nodeName", PodNodeUnknown,
			"there is no Node %s, %s: add the Node, or correct spec.nodeName", c.pod.Node, consequence)
	default:
		s.found.add(podObject(c.pod), "spec.nodeName", PodNodeUnknown,
			"Node %s has no address of the family of %s, %s: add an InternalIP to its status.addresses",
			c.pod.Node, c.pod.addrAsWritten(c.addr), consequence)
	}
}
