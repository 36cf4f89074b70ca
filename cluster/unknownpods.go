package cluster

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/internal/inet"
)

// UnknownPodRanges describes the addresses in a node's pod CIDRs that belong to no known pod, such as one that has just
// started: Ranges without Known. The node drops their packets to the routes' destinations.
type UnknownPodRanges struct {
	Ranges []netip.Prefix // the pod CIDRs; sorted, none inside another
	Known  []netip.Addr   // the addresses of the known pods; sorted
	// CountedNamespaces lists the namespaces on the node that get their own counter of dropped packets. It has at most
	// MaxCountedNamespaces entries, sorted by name.
	CountedNamespaces []NamespaceAddrs
}

// NamespaceAddrs is a namespace with its pods on one node.
type NamespaceAddrs struct {
	Namespace string
	Addrs     []netip.Addr // sorted
}

// MaxCountedNamespaces limits the namespaces in UnknownPodRanges.CountedNamespaces. Each namespace costs an nftables counter,
// and one more rule for every dropped packet to traverse.
const MaxCountedNamespaces = 20

// NewUnknownPodRanges returns the UnknownPodRanges of one node and address family; pods are the pods on that node. ranges are
// pod CIDRs that the caller knows, as from --pod-cidr. If any is of this family, they are used instead of the Node object's
// podCIDRs.
func NewUnknownPodRanges(s Snapshot, node string, family inet.Family, pods []Pod, ranges []netip.Prefix) UnknownPodRanges {
	var h UnknownPodRanges
	take := func(ranges []netip.Prefix) {
		for _, r := range ranges {
			if family.Has(r.Addr()) {
				h.Ranges = append(h.Ranges, r.Masked())
			}
		}
	}
	take(ranges)
	for _, n := range s.Nodes {
		if n.Name == node && h.Ranges == nil {
			take(n.PodCIDRs)
		}
	}
	h.Ranges = normalize(h.Ranges)
	h.Known = addrsOfFamily(family, SortedAddrs(AddrsOf(pods)))
	h.CountedNamespaces = largestNamespaces(family, pods)
	return h
}

// WithKnown returns h with the addresses of one family added to Known.
func (h UnknownPodRanges) WithKnown(addrs []netip.Addr, family inet.Family) UnknownPodRanges {
	if len(addrs) > 0 {
		h.Known = SortedAddrs(slices.Concat(h.Known, addrsOfFamily(family, addrs)))
	}
	return h
}

// largestNamespaces returns the MaxCountedNamespaces namespaces with the most addresses, sorted by name.
func largestNamespaces(family inet.Family, pods []Pod) []NamespaceAddrs {
	of := map[string][]netip.Addr{}
	for len(pods) > 0 { // the pods of a namespace are often adjacent
		n := 1
		for n < len(pods) && pods[n].Namespace == pods[0].Namespace {
			n++
		}
		if addrs := AddrsOf(pods[:n]); len(addrs) > 0 {
			of[pods[0].Namespace] = append(of[pods[0].Namespace], addrs...)
		}
		pods = pods[n:]
	}
	all := make([]NamespaceAddrs, 0, len(of))
	for namespace, addrs := range of {
		if addrs = addrsOfFamily(family, SortedAddrs(addrs)); len(addrs) > 0 {
			all = append(all, NamespaceAddrs{namespace, addrs})
		}
	}
	slices.SortFunc(all, func(a, b NamespaceAddrs) int {
		return cmp.Or(cmp.Compare(len(b.Addrs), len(a.Addrs)), strings.Compare(a.Namespace, b.Namespace))
	})
	all = all[:min(MaxCountedNamespaces, len(all))]
	slices.SortFunc(all, func(a, b NamespaceAddrs) int { return strings.Compare(a.Namespace, b.Namespace) })
	return all
}

// Problems reports pods whose addresses are outside the node's pod CIDRs. The node cannot drop the packets of an unknown pod at
// such an address. Only the CNI plugin then keeps a new pod's first packets from leaving with the node's IP.
func (h UnknownPodRanges) Problems(routes []Route, node string, family inet.Family) []Problem {
	if !slices.ContainsFunc(routes, func(r Route) bool { return !r.FailOpen && usesFamily(family, r.VIPs, r.Destinations) }) {
		return nil
	}
	var found problems
	outside := slices.DeleteFunc(slices.Clone(h.Known), func(a netip.Addr) bool {
		return slices.ContainsFunc(h.Ranges, func(r netip.Prefix) bool { return r.Contains(a) })
	})
	switch {
	case len(h.Ranges) == 0 && len(h.Known) == 0:
	case len(h.Ranges) == 0:
		found.add(nodeObject(node), "spec.podCIDRs", PodCIDRUnknown,
			"the node has no pod CIDR, so without the CNI plugin new pods use the node's IP at first: give the agent --pod-cidr, or set the Node's podCIDRs")
	case len(outside) > 0:
		var ranges []string
		for _, r := range h.Ranges {
			ranges = append(ranges, r.String())
		}
		found.add(nodeObject(node), "spec.podCIDRs", PodCIDRUnknown,
			"%s is outside the node's pod CIDR %s, so without the CNI plugin new pods there use the node's IP at first: "+
				"give the agent --pod-cidr with all CIDRs that this node's pods use",
			describeAddrs(outside), strings.Join(ranges, ","))
	}
	return found
}

// describeAddrs names the first address and counts the others, for a message.
func describeAddrs(addrs []netip.Addr) string {
	if len(addrs) == 1 {
		return fmt.Sprintf("pod address %s", addrs[0])
	}
	return fmt.Sprintf("pod address %s (with %d others)", addrs[0], len(addrs)-1)
}

// MatchesAnyRoute reports whether any route matches the destination.
func (p Plan) MatchesAnyRoute(dst netip.Addr, protocol Protocol, port uint16) bool {
	return slices.ContainsFunc(p.Routes, func(r PlannedRoute) bool {
		return slices.ContainsFunc(r.Destinations, func(d Destination) bool { return d.Matches(dst, protocol, port) })
	})
}
