package steer

import (
	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// The names of two classifiers, which are lookups in nftables maps, and of an nftables set.
const (
	unknownPodClassifier = "held"      // finds the destinations that unknown pods may not reach
	exclusiveClassifier  = "exclusive" // finds the destinations of exclusive routes
	knownPodSet          = "known"     // has the addresses of the node's pods that the agent knows
)

// unmatchedDrops has the rules for packets that no route has matched. They drop two kinds:
//
//   - Packets to a route's destination from a pod that the agent does not know yet. The route may turn out to select that pod.
//   - Packets to the destination of an exclusive route (spec.exclusive) from a pod that the route does not select.
//
// The drop comes before conntrack confirms the connection, which happens on the way out (net/netfilter/nf_conntrack_proto.c). So
// no entry with the wrong path is left, and a retransmission is classified again.
type unmatchedDrops struct {
	sets        []nf.Set
	classifiers []nf.Classifier
	rules       []nf.Rule // for the end of the chain that matches packets to routes
	chains      []nf.Chain
}

func newUnmatchedDrops(plan cluster.Plan, podAddrs cluster.UnknownPodRanges) unmatchedDrops {
	const found = 1 // what the classifiers yield for a match
	forUnknown, forExclusive := cluster.FailClosedClassifier(unknownPodClassifier, plan, found), cluster.ExclusiveClassifier(exclusiveClassifier, plan, found)
	out := unmatchedDrops{sets: []nf.Set{{Name: knownPodSet, Addrs: podAddrs.Known}}}
	// addDropLookup adds the classifier, and a chain that counts and drops its matches. It returns the rule that does the lookup,
	// or nil if the classifier has no destinations.
	addDropLookup := func(c nf.Classifier, match nf.Match, counter string) []nf.Rule {
		if len(c.DefaultTargets) == 0 {
			return nil
		}
		out.classifiers = append(out.classifiers, c)
		out.chains = append(out.chains, nf.Chain{Name: counter, Rules: []nf.Rule{{Count: counter, Action: nf.Drop{}}}})
		return []nf.Rule{{Match: match, Action: nf.Classify{By: c.Name, To: map[uint32]string{found: counter}}}}
	}
	// UnknownPod and NotSelected each name a counter and its chain.
	unknown := addDropLookup(forUnknown, nf.Match{NotSrcSet: knownPodSet}, UnknownPod)
	notSelected := addDropLookup(forExclusive, nf.Match{}, NotSelected)
	if len(unknown) == 0 && len(notSelected) == 0 {
		return out
	}
	// Only packets from pods may reach the two lookups, which are in the chain "pods". podAddrs.Ranges are the node's pod CIDRs.
	for _, r := range podAddrs.Ranges {
		out.rules = append(out.rules, nf.Rule{Match: nf.Match{SrcNet: r}, Action: nf.Goto{Chain: "pods"}})
	}
	if len(notSelected) > 0 {
		out.rules = append(out.rules, nf.Rule{Match: nf.Match{SrcSet: knownPodSet}, Action: nf.Goto{Chain: "pods"}, Why: "a known pod, also outside the pod CIDRs"})
	}
	// The node's largest namespaces (CountedNamespaces) each get their own counter of the packets that exclusive routes drop.
	for _, r := range podAddrs.CountedNamespaces {
		if len(notSelected) == 0 {
			break
		}
		set := "pods-of-" + r.Namespace
		out.sets = append(out.sets, nf.Set{Name: set, Addrs: r.Addrs})
		notSelectedRules := &out.chains[len(out.chains)-1].Rules // the chain NotSelected, which was added last
		*notSelectedRules = append([]nf.Rule{{Match: nf.Match{SrcSet: set}, Count: NotSelectedOf(r.Namespace)}}, *notSelectedRules...)
	}
	out.chains = append([]nf.Chain{{Name: "pods", Rules: append(unknown, notSelected...)}}, out.chains...)
	return out
}
