package steer

import (
	"net/netip"
	"slices"

	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// FallbackName is the name of the table that Fallback returns.
const FallbackName = TableName + "_shut"

// Fallback returns the nftables table to install if the kernel does not accept the agent's main table t, a result of Table. The
// fallback keeps the node failing closed. It is simpler than t, because it only filters and needs no NAT:
//   - It rejects the connections that t would send into the tunnel.
//   - It drops those that t would drop because the pod is unknown or not selected.
//   - It lets packets into the tunnel device pass, because an earlier version of t may still be in the kernel.
//
// The fallback reuses parts of t: the chains that drop, and routeClassifier, the map lookup that matches a packet to an
// EgressRoute. In t a match gives the packet a VIP's mark. In the fallback every match leads to a reject.
func Fallback(t nf.Table, device string) nf.Table {
	out := nf.Table{Name: FallbackName, IPv6: t.IPv6}
	forward := nf.Chain{Name: "forward", Hook: nf.ForwardFilter, Rules: []nf.Rule{
		{Match: nf.Match{Out: device}, Action: nf.Return{}},
		{Match: nf.Match{In: device}, Action: nf.Return{}},
		{Match: nf.Match{Direction: nf.Reply}, Action: nf.Return{}},
		{Match: nf.Match{State: nf.Established}, Action: nf.Return{}},
	}}
	for _, c := range t.Chains {
		// Copy the chains that drop, and the two chains that lead to them:
		//   - "pods" checks the local pods' packets that no route has matched. It leads to UnknownPod and NotSelected.
		//   - routeless checks the packets of pods that ask for an unusable route. It leads to NoRoute.
		if slices.Contains([]string{"pods", UnknownPod, NotSelected, routeless, NoRoute}, c.Name) {
			out.Chains = append(out.Chains, withoutRecording(c)) // without the rules that only record unselected pods
		}
		for _, r := range c.Rules {
			// From t's base chains (with a Hook), take over the lookup in routeClassifier and the jumps to the copied chains.
			if routeLookup, is := r.Action.(nf.Classify); is && c.Hook != "" && routeLookup.By == routeClassifier {
				rejecting := nf.Classify{By: routeClassifier, To: map[uint32]string{}}
				for value := range routeLookup.To {
					rejecting.To[value] = NoVIPInFamily // t's name for the chain that rejects, defined again below
				}
				forward.Rules = append(forward.Rules, nf.Rule{Action: rejecting})
			} else if to, is := r.Action.(nf.Goto); is && c.Hook != "" && (to.Chain == "pods" || to.Chain == routeless) {
				forward.Rules = append(forward.Rules, r)
			}
		}
	}
	out.Chains = append(out.Chains, forward, nf.Chain{Name: NoVIPInFamily, Rules: []nf.Rule{{Count: NoVIPInFamily, Action: nf.Reject{}, Why: "the steering rules were refused"}}})
	out.Sets = t.Sets
	// Keep only the classifiers that the copied rules use.
	out.Classifiers = slices.DeleteFunc(slices.Clone(t.Classifiers), func(c nf.Classifier) bool {
		return !slices.Contains([]string{routeClassifier, unknownPodClassifier, exclusiveClassifier, outsideClassifier, inPool}, c.Name)
	})
	return out
}

// BlockedCIDRs returns the traffic that kernel routes must block if nftables cannot, as when the Fallback table fails too.
// sources are the pods that t selects, and the addresses in the node's pod CIDRs that belong to no known pod. destinations are
// those of all EgressRoutes, on every port.
func BlockedCIDRs(t nf.Table) (sources, destinations []netip.Prefix) {
	single := func(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }
	var from, to []nf.Target
	var excluded []netip.Prefix
	for _, c := range t.Classifiers {
		if c.Name == routeClassifier || c.Name == unknownPodClassifier {
			to = slices.Concat(to, slices.Concat(c.Classes...), c.DefaultTargets)
			excluded = c.Except
		}
		for _, s := range c.Sources {
			if c.Name == routeClassifier {
				from = append(from, nf.Target{CIDR: single(s.Addr)})
			}
		}
	}
	var knownPods []netip.Prefix
	for _, a := range t.Sets[slices.IndexFunc(t.Sets, func(s nf.Set) bool { return s.Name == knownPodSet })].Addrs {
		knownPods = append(knownPods, single(a))
	}
	for _, c := range t.Chains {
		for _, r := range c.Rules {
			// The rules that go to the chain "pods" match the node's pod CIDRs.
			if to, is := r.Action.(nf.Goto); is && to.Chain == "pods" && r.Match.SrcNet.IsValid() {
				from = append(from, nf.Target{CIDR: r.Match.SrcNet, Except: knownPods})
			}
		}
	}
	return nf.Cover(from), nf.Cover(to, excluded...) // Cover turns targets with exceptions into plain CIDRs
}
