package steer

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// A selected pod can have an established connection that bypasses the VIP: it is older than its route, or began while the rules
// were missing. The rules in this file judge each packet of such a connection, so that the leak ends whether or not the agent
// finds it. If a route matches, a TCP connection is reset, and any other flow gets the VIP's mark.
//
// A masqueraded flow cannot change its source. The kernel deletes its conntrack entry when the flow leaves by another interface
// (nf_nat_oif_changed), and the next packet begins a new one. A flow under a plain SNAT is dropped until the agent deletes its entry.

// Bypassed counts the packets of TCP connections that were reset because they bypassed the VIP.
const Bypassed = "bypassed"

// Grace describes the connections that may still be older than their route, so that their requests can finish. The rules spare
// a connection if its pod or its destination is listed. Package leaks decides for how long.
type Grace struct {
	Pods         []netip.Addr // sorted
	Destinations []netip.Prefix
	// OtherSites are addresses of hostnames to which pods have older TCP connections for other sites, as on a CDN. They are sorted.
	OtherSites []netip.Addr
}

// OtherSiteSet names the set of Grace.OtherSites.
const OtherSiteSet = "other-sites"

const (
	graceName      = "grace"     // the set of Grace.Pods, the classifier of Grace.Destinations, and the chain with their rules
	failOpenName   = "fail-open" // the classifier that finds the routes which end no connection
	unsteeredChain = "unsteered"
	judgeChain     = "judge"
	sparedChain    = "spared"
	endedChain     = "ended"
)

// judgeIfEstablished is the first rule of each chain that the route classifier leads to. The rest of that chain runs only if the
// packet is neither spared nor answered by a reset.
func (b *builder) judgeIfEstablished() nf.Rule {
	return nf.Rule{Match: nf.Match{State: nf.Established, ConnMark: &b.noMark}, Action: nf.Jump{Chain: judgeChain}}
}

// addJudge adds the chains for the established connections of selected pods that are not steered. Most of these go to other
// pods, so the chain "unsteered" looks the route up first. Only a match leads to the exemptions, in the chain "judge".
func (b *builder) addJudge(t *nf.Table, routeLookup nf.Classify) {
	destinations := nf.Classifier{Name: graceName}
	for _, cidr := range b.Grace.Destinations {
		if b.Family.Has(cidr.Addr()) {
			destinations.DefaultTargets = append(destinations.DefaultTargets, nf.Target{CIDR: cidr, Value: cluster.Matched})
		}
	}
	t.Sets = append(t.Sets, nf.Set{Name: graceName, Addrs: ofFamily(b.Family, b.Grace.Pods)})
	t.Classifiers = append(t.Classifiers, destinations)
	grace := []nf.Rule{{Match: nf.Match{OriginalSrcSet: graceName}, Action: nf.Accept{}, Why: "the pod has just gained a route"}}
	if sites := ofFamily(b.Family, b.Grace.OtherSites); len(sites) > 0 {
		t.Sets = append(t.Sets, nf.Set{Name: OtherSiteSet, Addrs: sites})
		grace = append(grace, nf.Rule{Match: nf.Match{DstSet: OtherSiteSet, Protocol: b.tcp}, Action: nf.Accept{}})
	}
	if len(destinations.DefaultTargets) > 0 {
		grace = append(grace, nf.Rule{Action: nf.Classify{By: graceName, To: map[uint32]string{cluster.Matched: sparedChain}}})
	}

	judge := append(b.exemptLocalDestinations(nf.Accept{}),
		nf.Rule{Match: nf.Match{DstLocal: true}, Action: nf.Accept{}},
		nf.Rule{Action: nf.Jump{Chain: graceName}},
	)
	if failOpen := b.failOpenClassifier(); len(failOpen.Sources) > 0 {
		t.Classifiers = append(t.Classifiers, failOpen)
		judge = append(judge, nf.Rule{Action: nf.Classify{
			By: failOpenName, To: map[uint32]string{failsOpen: sparedChain, failsClosed: endedChain},
		}})
	}
	t.Chains = append(t.Chains,
		nf.Chain{Name: unsteeredChain, Rules: []nf.Rule{{Action: routeLookup}}},
		nf.Chain{Name: judgeChain, Rules: append(judge, nf.Rule{Action: nf.Goto{Chain: endedChain}})},
		nf.Chain{Name: graceName, Rules: grace},
		nf.Chain{Name: sparedChain, Rules: []nf.Rule{{Action: nf.Accept{}}}},
		nf.Chain{Name: endedChain, Rules: []nf.Rule{
			{
				Match: nf.Match{Protocol: b.tcp}, Count: Bypassed, Action: nf.Reset{},
				Why: "the connection has bypassed the VIP: make the pod reconnect",
			},
		}},
	)
	b.judgeInPool(t)
}

// judgeInPool extends the hold on wide destinations inside the pod pool to established connections.
func (b *builder) judgeInPool(t *nf.Table) {
	i := slices.IndexFunc(b.Holds, func(h cluster.Hold) bool { return h.Kind == cluster.HoldInPool })
	if i < 0 {
		return
	}
	const chain = "judge-in-pool"
	established := b.masqueraded(nf.Established)
	established.Direction, established.OriginalSrcSet = nf.Original, holdName(b.Holds[i])
	hook := &t.Chains[slices.IndexFunc(t.Chains, func(c nf.Chain) bool { return c.Name == masqueradedHook })]
	hook.Rules = append(hook.Rules, nf.Rule{Match: established, Action: nf.Goto{Chain: chain}})
	t.Chains = append(t.Chains, nf.Chain{Name: chain, Rules: []nf.Rule{
		{Match: nf.Match{DNATed: true}, Action: nf.Return{}},
		{Action: nf.Jump{Chain: graceName}},
		{Action: nf.Goto{Chain: holdName(b.Holds[i])}},
	}})
}

// The values of failOpenClassifier.
const (
	failsOpen = 1 + iota
	failsClosed
)

// failOpenClassifier finds out whether the route that matches a packet fails open. It has only the pods that have such a route.
func (b *builder) failOpenClassifier() nf.Classifier {
	plan := b.Plan
	plan.Pods = nil
	for _, pod := range b.Plan.Pods {
		if slices.ContainsFunc(pod.Routes, func(r int) bool { return plan.Routes[r].FailOpen }) {
			plan.Pods = append(plan.Pods, pod)
		}
	}
	return cluster.LayeredClassifier(failOpenName, plan, func(r cluster.PlannedRoute) uint32 {
		if r.FailOpen {
			return failsOpen
		}
		return failsClosed
	})
}
