package cluster

import (
	"net/netip"
	"slices"
)

// Hairpin describes the connections from one node's own pods to a VIP, in one address family. Pods may connect to a callback: a
// port of a VIP that a Service answers. The node's agent DNATs these connections, so they never reach the holder. If they went
// through the holder, an endpoint on the client's node would reply to the client directly, from the wrong address.
type Hairpin struct {
	Ranges    []netip.Prefix    // the node's pod ranges, for pods that are not known yet
	Pods      []netip.Addr      // the node's pods, sorted
	Callbacks []PlannedCallback // those that the pods may connect to; From is narrowed to the node's pods
}

// Hairpin returns the Hairpin of a node. p must be the plan of one address family. A pod may connect to a callback if the allowed
// sources (From) include the pod's address. An address of its node counts too, because pods are masqueraded to it.
func (p Plan) Hairpin(s Snapshot, node string, podRanges UnknownPodRanges) Hairpin {
	out := Hairpin{Ranges: podRanges.Ranges, Pods: podRanges.Known}
	if len(p.Callbacks) == 0 {
		return out
	}
	var nodeAddrs []netip.Addr
	for _, n := range s.Nodes {
		if n.Name == node {
			nodeAddrs = n.Addrs
		}
	}
	pods := slices.Clone(podRanges.Ranges)
	for _, a := range podRanges.Known {
		pods = append(pods, netip.PrefixFrom(a, a.BitLen()))
	}
	pods = normalize(pods)
	// Many ports share one list of allowed sources. Narrow each list once to the node's pods, and then give it to its ports.
	lists, index := CallerLists(p.Callbacks) // one callback for each distinct list; index maps each callback to its entry
	for i, c := range lists {
		if slices.ContainsFunc(nodeAddrs, func(a netip.Addr) bool { return inRanges(c.From, a) }) {
			lists[i].From = pods
		} else {
			lists[i].From = intersect(c.From, pods)
		}
	}
	// otherRoutes is cleared because its keys are the CIDRs of the old From.
	for i, c := range p.Callbacks {
		if c.From, c.otherRoutes = lists[index[i]].From, nil; len(c.From) > 0 {
			out.Callbacks = append(out.Callbacks, c)
		}
	}
	return out
}

// MayHairpin reports whether any of a node's pods could connect to a callback. Only then does the node's agent need the Services.
// That is so if a callback's allowed sources include an address of the node, a part of its pod CIDRs, or one of its pods.
func MayHairpin(routes []Route, node Node, pods []Pod) bool {
	for _, r := range routes {
		for _, c := range r.Callbacks {
			for _, from := range c.From {
				if slices.ContainsFunc(node.Addrs, from.Contains) || slices.ContainsFunc(node.PodCIDRs, from.Overlaps) ||
					slices.ContainsFunc(pods, func(p Pod) bool { return slices.ContainsFunc(p.Addrs, from.Contains) }) {
					return true
				}
			}
		}
	}
	return false
}
