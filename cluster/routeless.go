package cluster

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/internal/netfilter"
)

// Routeless describes the pods of one node and address family whose annotation names a route that they cannot use. The agent
// cannot tell which destinations the pod meant to reach through a VIP, so it drops all their traffic out of the cluster.
type Routeless struct {
	Pods []netip.Addr // sorted
	// Ranges is set while one of these pods has no known address yet. It has the node's pod CIDRs, because any unknown sender in
	// them may be that pod.
	Ranges []netip.Prefix
	// Outside matches the addresses outside the cluster. Its Value is 1, because only the fact of a match counts. It is set
	// only if Any is true.
	Outside netfilter.Target
	// InPool matches the CNI's pod address pool (Snapshot.PodPool), which Outside leaves out. A wide pool, such as Cilium's
	// 10.0.0.0/8, can contain partners as well as pods. A packet to the pool is dropped only if the node masquerades it, which
	// shows that it goes to a partner.
	InPool []netfilter.Target
	// APIServers stay reachable wherever they are.
	APIServers []netip.AddrPort
}

// Any reports whether there is traffic to drop.
func (r Routeless) Any() bool { return len(r.Pods)+len(r.Ranges) > 0 }

// NewRouteless finds the routeless pods in s, one node's cached cluster state. buildProblems is what Build has returned for s.
// podRanges has the node's pod CIDRs and known pods, in the address family that v6 selects.
func NewRouteless(s Snapshot, buildProblems []Problem, v6 bool, podRanges UnknownPodRanges) Routeless {
	var out Routeless
	for _, server := range s.APIServers {
		if server.Addr().Is6() == v6 {
			out.APIServers = append(out.APIServers, server)
		}
	}
	for _, p := range RoutelessPods(s.Pods, buildProblems) {
		out.Pods = append(out.Pods, p.Addrs...)
		if len(p.Addrs) == 0 && !p.Terminating {
			out.Ranges = podRanges.Ranges
		}
	}
	out.Pods = addrsOfFamily(v6, SortedAddrs(out.Pods))
	if out.Any() {
		out.setBlockedAddrs(s, v6, podRanges)
	}
	return out
}

// setBlockedAddrs sets Outside and InPool, the addresses that the pods must not reach.
func (r *Routeless) setBlockedAddrs(s Snapshot, v6 bool, podRanges UnknownPodRanges) {
	r.Outside, r.InPool = outsideCluster(s, v6, podRanges), nil
	// An InPool target is the pool except the cluster's known addresses, such as those of nodes and pods. The Except of
	// outsideCluster has these addresses, but also the pool itself, which would leave nothing to match. So the pool is first
	// removed from podRanges and s. Both are passed by value, so the caller's stay unchanged.
	pools := s.PodPool
	podRanges.Ranges = filter(podRanges.Ranges, func(p *netip.Prefix) bool { return !slices.Contains(pools, *p) })
	s.PodPool = nil
	for _, pool := range pools {
		if pool.Addr().Is6() == v6 {
			r.InPool = append(r.InPool, netfilter.Target{CIDR: pool, Value: 1, Except: outsideCluster(s, v6, podRanges).Except})
		}
	}
}

// RoutelessPods returns those of the pods that are routeless, by the Problems that Build has found.
func RoutelessPods(pods []Pod, buildProblems []Problem) (routeless []*Pod) {
	// hasBadAnnotation has the pods and namespaces whose annotation cannot be used.
	hasBadAnnotation := map[Object]bool{}
	for _, p := range buildProblems {
		if p.Reason == UnknownRoute || p.Reason == NotAllowed || p.Reason == UnknownNamespace || p.Reason == UnknownAnnotation {
			hasBadAnnotation[p.Object] = true
		}
	}
	if len(hasBadAnnotation) == 0 {
		return nil
	}
	for i := range pods {
		p := &pods[i]
		// The namespace's annotation applies, unless the pod has its own, or has a problem such as a misspelt key.
		annotationOwner := namespaceObject(p.Namespace)
		if p.Annotated || hasBadAnnotation[podObject(p)] {
			annotationOwner = podObject(p)
		}
		if hasBadAnnotation[annotationOwner] && !p.HostNetwork && !p.Ended {
			routeless = append(routeless, p)
		}
	}
	return routeless
}

// outsideCluster returns a target for all addresses of the family except the cluster's own. Its Value is 1.
func outsideCluster(s Snapshot, v6 bool, podRanges UnknownPodRanges) netfilter.Target {
	t := netfilter.Target{CIDR: netip.PrefixFrom(netip.IPv4Unspecified(), 0), Value: 1}
	if v6 {
		t.CIDR = netip.PrefixFrom(netip.IPv6Unspecified(), 0)
	}
	// Skip a pod CIDR that is the CNI's whole pool, because the pool may contain partners. s.InternalRanges has the pool too, but
	// leaves out the routes' small destinations in it, which are taken to be partners.
	ownPodCIDRs := filter(podRanges.Ranges, func(p *netip.Prefix) bool { return !slices.Contains(s.PodPool, *p) })
	for _, r := range reservedRanges(nodesOf(s.Nodes, new(problems)), nil, podRanges.Known, slices.Concat(s.InternalRanges(), ownPodCIDRs)) {
		if r.Addr().Is6() == v6 {
			t.Except = append(t.Except, r.Prefix)
		}
	}
	return t
}
