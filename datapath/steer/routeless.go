package steer

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// A pod is routeless if its annotation names an EgressRoute that it cannot use, such as one that does not exist. The intended
// destinations are then unknown. To fail closed, its packets to addresses outside the cluster are dropped.

// NoRoute names the chain that drops a routeless pod's packets, and its counter. The counter also has the packets to the
// destinations of a route that only drops traffic, such as a deleted one (cluster.PlannedRoute.BlocksOnly).
const NoRoute = "held_no_route"

const (
	// These are names of nftables objects. A classifier is a lookup of the destination in nftables maps.
	routeless         = "routeless"   // the set of the pods that name an unusable route, and their chain
	outsideClassifier = "outside"     // finds the addresses outside the cluster
	inPool            = "masqueraded" // the classifier and the chain for masqueraded packets into the CNI's pod address pool
)

// exemptDNSAndAPIServer returns the rules that keep DNS and the API server reachable.
func exemptDNSAndAPIServer(s cluster.Routeless) []nf.Rule {
	// The agent cannot know all resolvers: a pod may have its own, and the DNS pods may be outside the known pod CIDRs.
	rules := []nf.Rule{{Match: nf.Match{Protocol: nf.Protocols{"tcp", "udp"}, DstPort: dnsPort}, Action: nf.Return{}, Why: "DNS stays reachable"}}
	for _, server := range s.APIServers {
		to := nf.Match{Dst: server.Addr(), Protocol: nf.Protocols{"tcp"}, DstPort: server.Port()}
		rules = append(rules, nf.Rule{Match: to, Action: nf.Return{}, Why: "the API server stays reachable"})
	}
	return rules
}

// DropRouteless adds the rules that block the external traffic of routeless pods. Call it after Table and DropFromIPVS, which
// build the rest of t. Their rules must come first, so that two kinds of route still apply to a routeless pod: its usable routes,
// and exclusive routes, which close their destinations to the pods that they do not select.
func DropRouteless(t *nf.Table, cfg tunnel.Config, s cluster.Routeless) {
	if !s.Any() {
		return
	}
	// While a routeless pod's address is not known yet, any unknown sender in the node's pod CIDRs may be that pod. s.Ranges then
	// has those CIDRs, and is otherwise empty.
	gotoRouteless := []nf.Rule{{Match: nf.Match{SrcSet: routeless}, Action: nf.Goto{Chain: routeless}}}
	for _, pods := range s.Ranges {
		gotoRouteless = append(gotoRouteless, nf.Rule{
			Match: nf.Match{SrcNet: pods, NotSrcSet: knownPodSet}, Action: nf.Goto{Chain: routeless}, Why: "a new pod that may be the one without its route",
		})
	}
	// Append these rules to each chain in which a pod's packet can end up after no route has matched it.
	for i := range t.Chains {
		if c := &t.Chains[i]; c.Hook == nf.PreroutingTranslated || c.Name == "pods" || c.Name == fromIPVS {
			c.Rules = append(c.Rules, gotoRouteless...)
		}
	}
	t.Sets = append(t.Sets, nf.Set{Name: routeless, Addrs: s.Pods})
	t.Classifiers = append(t.Classifiers, nf.Classifier{Name: outsideClassifier, DefaultTargets: []nf.Target{{CIDR: s.Outside.CIDR, Value: s.Outside.Value}}, Except: s.Outside.Except})
	drop := nf.Rule{Action: nf.Classify{By: outsideClassifier, To: map[uint32]string{s.Outside.Value: NoRoute}}}
	t.Chains = append(t.Chains,
		nf.Chain{Name: routeless, Rules: append(exemptDNSAndAPIServer(s), drop)},
		nf.Chain{Name: NoRoute, Rules: []nf.Rule{{Count: NoRoute, Action: nf.Drop{}}}},
	)
	// The CNI's pod address pool counts as inside the cluster, so the rules above let packets to it pass. But a wide pool, such
	// as 10.0.0.0/8, may also contain partners. s.InPool has the parts of the pool where that is possible. A packet to such an
	// address is for a partner if the node masquerades it. So the following rules run after SNAT, in postrouting (BeforeQueue).
	if len(s.InPool) == 0 {
		return
	}
	t.Classifiers = append(t.Classifiers, nf.Classifier{Name: inPool, DefaultTargets: s.InPool})
	t.Chains = append(t.Chains,
		nf.Chain{Name: "routeless-out", Hook: nf.BeforeQueue, Rules: []nf.Rule{
			{Match: nf.Match{State: nf.New, SNATed: true, NotOut: cfg.Device, OriginalSrcSet: routeless}, Action: nf.Goto{Chain: inPool}},
		}},
		nf.Chain{Name: inPool, Rules: slices.Concat(exemptDNSAndAPIServer(s), []nf.Rule{
			{Match: nf.Match{DNATed: true}, Action: nf.Return{}, Why: "kube-proxy masquerades some connections to Services"},
			{Action: nf.Classify{By: inPool, To: map[uint32]string{s.Outside.Value: NoRoute}}, Why: "a masqueraded connection into the pod pool goes to no pod"},
		})},
	)
}

// AddRouteless is the counterpart of DropRouteless for a node with Cilium, where pods' packets bypass netfilter. c lists the
// packets that Sallyport's BPF programs divert to netfilter. AddRouteless adds those of routeless pods, so that the rules can
// drop them. Call it after Caught.Add.
func (c *Caught) AddRouteless(s cluster.Routeless) {
	c.divert(s, s.Outside.CIDR.String(), s.Outside)
}

// DropRoutelessInPool blocks the routeless pods' packets to partners inside the pod address pool, on a node with Cilium in tunnel
// mode. Call it after Caught.AddRouteless.
//
// DropRouteless recognizes such a packet by its SNAT, but Cilium can masquerade in BPF, after netfilter. So this rule matches the
// input interface instead: Inlet, the device by which diverted packets enter netfilter. Packets for pods take Cilium's overlay,
// where nothing is diverted, so a packet that comes by Inlet is for no pod.
// Cilium in native routing mode needs no such rule, because it does not masquerade packets to the pool.
func DropRoutelessInPool(t *nf.Table, c *Caught, s cluster.Routeless) {
	if len(s.InPool) == 0 {
		return
	}
	chain := &t.Chains[slices.IndexFunc(t.Chains, func(c nf.Chain) bool { return c.Name == routeless })]
	chain.Rules = append(chain.Rules, nf.Rule{
		Match: nf.Match{In: Inlet}, Action: nf.Classify{By: inPool, To: map[uint32]string{s.Outside.Value: NoRoute}},
		Why: "a packet into the pod pool that bypasses the overlay goes to no pod",
	})
	// A class lists the destinations that are diverted for a group of pods. c.Except has the CIDRs that are never diverted, in any
	// class, and has the pool if a route's destination contains it. That would cancel the call of divert below. So make those CIDRs
	// exceptions of only the destinations that the classes have so far.
	var moved []netip.Prefix
	c.Except = slices.DeleteFunc(c.Except, func(p netip.Prefix) bool {
		overlaps := slices.ContainsFunc(s.InPool, func(pool nf.Target) bool { return pool.CIDR.Overlaps(p) })
		if overlaps {
			moved = append(moved, p)
		}
		return overlaps
	})
	for name, targets := range c.Classes {
		c.Classes[name] = withExceptions(targets, moved)
	}
	c.divert(s, "the pod pool", s.InPool...)
}

// divert makes the BPF programs also divert the routeless pods' packets to targets. Other pods may share a routeless pod's class,
// so that pod gets a new class, whose name ends in name.
func (c *Caught) divert(s cluster.Routeless, name string, targets ...nf.Target) {
	widen := func(sender Sender) Sender {
		wider := sender.Class + " and " + name
		c.Classes[wider] = slices.Concat(c.Classes[sender.Class], targets)
		sender.Class = wider
		return sender
	}
	for _, pod := range s.Pods {
		c.Pods[pod] = widen(c.Pods[pod])
	}
	for _, pods := range s.Ranges {
		c.Ranges[pods] = widen(c.Ranges[pods])
	}
}
