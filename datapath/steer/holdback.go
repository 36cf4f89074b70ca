package steer

import (
	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// The names of two classifiers, which are lookups in nftables maps, and of an nftables set.
const (
	held      = "held"      // finds the destinations that unknown pods may not reach
	exclusive = "exclusive" // finds the destinations of exclusive routes
	known     = "known"     // has the node's pods that the agent knows
)

// unmatchedDrops has the rules for packets that no route has matched. They drop packets to a route's destination from pods that
// the agent does not know yet, and packets to an exclusive route's destination from pods that it does not select. The drop
// comes before conntrack confirms the connection, which happens on the way out (net/netfilter/nf_conntrack_proto.c). So no
// entry with the wrong path is left, and a retransmission is classified again.
type holdBack struct {
	sets        []nf.Set
	classifiers []nf.Classifier
	rules       []nf.Rule // at the end of the steering chain
	chains      []nf.Chain
}

func holdBackOf(plan cluster.Plan, h cluster.UnknownPodRanges) holdBack {
	const found = 1
	waits, only := cluster.Held(held, plan, found), cluster.Exclusive(exclusive, plan, found)
	out := holdBack{sets: []nf.Set{{Name: known, Addrs: h.Known}}}
	drop := func(c nf.Classifier, match nf.Match, counter string) []nf.Rule {
		if len(c.Others) == 0 {
			return nil
		}
		out.classifiers = append(out.classifiers, c)
		out.chains = append(out.chains, nf.Chain{Name: counter, Rules: []nf.Rule{{Count: counter, Action: nf.Drop{}}}})
		return []nf.Rule{{Match: match, Action: nf.Classify{By: c.Name, To: map[uint32]string{found: counter}}}}
	}
	unknown := drop(waits, nf.Match{NotSrcSet: known}, Unknown)
	others := drop(only, nf.Match{}, NotSelected)
	if len(unknown) == 0 && len(others) == 0 {
		return out
	}
	for _, r := range h.Ranges {
		out.rules = append(out.rules, nf.Rule{Match: nf.Match{SrcNet: r}, Action: nf.Goto{Chain: "pods"}})
	}
	if len(others) > 0 {
		out.rules = append(out.rules, nf.Rule{Match: nf.Match{SrcSet: known}, Action: nf.Goto{Chain: "pods"}, Why: "a known pod, also outside the pod CIDRs"})
	}
	for _, r := range h.Told {
		if len(others) == 0 {
			break
		}
		set := "pods-of-" + r.Namespace
		out.sets = append(out.sets, nf.Set{Name: set, Addrs: r.Addrs})
		last := &out.chains[len(out.chains)-1].Rules // the rules of the NotSelected chain
		*last = append([]nf.Rule{{Match: nf.Match{SrcSet: set}, Count: NotSelectedOf(r.Namespace)}}, *last...)
	}
	out.chains = append([]nf.Chain{{Name: "pods", Rules: append(unknown, others...)}}, out.chains...)
	return out
}
