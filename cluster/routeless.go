package cluster

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
)

// A pod is routeless if its annotation names a route that it cannot use. The agent cannot tell which destinations the pod meant
// to reach through a VIP, so it drops all the pod's traffic out of the cluster. The same goes for a pod whose route still waits
// for a hostname's addresses, because any address might belong to that hostname.

// routelessSenders returns the routeless pods of both kinds. It adds the node's pod CIDRs if a pod that is not known yet may be
// one of them.
func (n NodeView) routelessSenders() (from Senders) {
	for _, p := range RoutelessPods(n.Pods, n.PlanProblems) {
		from.Pods = append(from.Pods, p.Addrs...)
		if len(p.Addrs) == 0 && !p.Terminating {
			from.UnknownIn = n.PodRanges.Ranges
		}
	}
	if slices.ContainsFunc(n.Plan.Routes, func(r PlannedRoute) bool { return r.AwaitsAddrs }) {
		from.Pods = append(from.Pods, n.Plan.WithRoutes(func(r *PlannedRoute) bool { return r.AwaitsAddrs }).PodAddrs()...)
		from.UnknownIn = n.PodRanges.Ranges
	}
	from.Pods = addrsOfFamily(n.Family, SortedAddrs(from.Pods))
	return from
}

// RoutelessPods returns those of the pods that are routeless, by the Problems that Build has found.
func RoutelessPods(pods []Pod, buildProblems []Problem) (routeless []*Pod) {
	// hasBadAnnotation has the pods and namespaces whose annotation cannot be used.
	hasBadAnnotation := map[Object]bool{}
	for _, p := range buildProblems {
		if slices.Contains([]Reason{UnknownRoute, NotAllowed, UnknownNamespace, UnknownAnnotation}, p.Reason) {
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

// outsideCluster returns the destinations of a hold on all addresses except the cluster's own.
func (n NodeView) outsideCluster() netfilter.Classifier {
	everything := netip.PrefixFrom(netip.IPv4Unspecified(), 0)
	if n.Family == inet.IPv6 {
		everything = netip.PrefixFrom(netip.IPv6Unspecified(), 0)
	}
	// Skip a pod CIDR that is the CNI's whole pool, because the pool may contain partners. InternalRanges has the pool too, but
	// leaves out the routes' small destinations in it, which are taken to be partners.
	ownPodCIDRs := filter(n.PodRanges.Ranges, func(p *netip.Prefix) bool { return !slices.Contains(n.PodPool, *p) })
	own := reservedRanges(nodesOf(n.Nodes, new(problems)), nil, n.PodRanges.Known, slices.Concat(n.InternalRanges(), ownPodCIDRs))
	return netfilter.Classifier{
		DefaultTargets: []netfilter.Target{{CIDR: everything, Value: Matched}},
		Except:         ofFamily(n.Family, own.prefixes(), (*netip.Prefix).Addr),
	}
}
