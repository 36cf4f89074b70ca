package steer

import (
	"slices"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// This file turns a node's holds (cluster.Hold) into nftables objects, for any of its tables. Each hold gets three parts:
//
//   - Entry rules match its senders, and jump to its chain.
//   - Its chain looks the destination up in a classifier, and returns if nothing matches.
//   - A chain with the name of a counter counts the matches, and drops or rejects them.
//
// The drop comes before conntrack confirms the connection, which happens on the way out (net/netfilter/nf_conntrack_proto.c). So
// no entry with the wrong path is left, and a retransmission is classified again.

// The counters of the holds, besides UnknownPod, NotSelected and NoVIPInFamily.
const (
	// NoRoute counts the packets of pods whose route is missing, deleted or invalid, or waits for a hostname's addresses.
	NoRoute = "held_no_route"
	// ByClusterIP counts the packets to a Service that a route lists, whose endpoint is outside the cluster and the route.
	ByClusterIP = "held_cluster_ip"
	// InPodPool counts the packets to a partner inside the pod pool, which only a wide destination covers.
	InPodPool = "held_in_pod_pool"
	// InBlock counts the packets to a route's destination inside a block of egress IPs.
	InBlock = "held_in_block"
)

var counterOf = map[cluster.HoldKind]string{
	cluster.HoldDeleted:   NoRoute,
	cluster.HoldEvicted:   NoVIPInFamily,
	cluster.HoldClusterIP: ByClusterIP,
	cluster.HoldUnknown:   UnknownPod,
	cluster.HoldExclusive: NotSelected,
	cluster.HoldRouteless: NoRoute,
	cluster.HoldInPool:    InPodPool,

	cluster.HoldInBlock:          InBlock,
	cluster.HoldUnknownInBlock:   UnknownPod,
	cluster.HoldExclusiveInBlock: NotSelected,
	cluster.HoldRoutelessInBlock: NoRoute,
}

// KnownPodSet has the addresses of the node's pods that the agent knows.
const KnownPodSet = "known"

// holdName names a hold's chain, its classifier, and the set of its pods.
func holdName(h cluster.Hold) string {
	if h.IfMasqueraded {
		return "hold-" + string(h.Kind) + "-in-pool"
	}
	return "hold-" + string(h.Kind)
}

// addHolds adds the sets, classifiers and chains of all holds to a table. The table's own chains lead there by enterHolds.
func (b *builder) addHolds(t *nf.Table) {
	t.Sets = append(t.Sets, nf.Set{Name: KnownPodSet, Addrs: b.Pods.Known})
	for _, h := range b.Holds {
		name := holdName(h)
		if len(h.From.Pods) > 0 {
			t.Sets = append(t.Sets, nf.Set{Name: name, Addrs: h.From.Pods})
		}
		// lookUp adds a classifier, and returns the rule that sends its matches to a chain.
		lookUp := func(c nf.Classifier, name, chain string) nf.Rule {
			c.Name, c.BeforeSNAT = name, h.IfMasqueraded
			t.Classifiers = append(t.Classifiers, c)
			return nf.Rule{Action: nf.Classify{By: name, To: map[uint32]string{cluster.Matched: chain}}}
		}
		if len(h.Dialled.Sources) > 0 {
			t.Chains = append(t.Chains, nf.Chain{Name: name, Rules: []nf.Rule{lookUp(h.Dialled, name, name+"-endpoint")}})
			name += "-endpoint"
		}
		var rules []nf.Rule
		if h.SparesDNSAndAPI {
			rules = b.spareDNSAndAPI()
		}
		t.Chains = append(t.Chains, nf.Chain{Name: name, Rules: append(rules, lookUp(h.To, name, counterOf[h.Kind]))})
		b.addVerdict(t, h)
	}
	if slices.ContainsFunc(b.Holds, ifMasqueraded) {
		t.Chains = append(t.Chains, b.holdMasqueraded()...)
	}
}

// addVerdict adds the chain that counts and stops a hold's packets, unless another hold has added it.
func (b *builder) addVerdict(t *nf.Table, h cluster.Hold) {
	counter := counterOf[h.Kind]
	if slices.ContainsFunc(t.Chains, func(c nf.Chain) bool { return c.Name == counter }) {
		return
	}
	var rules []nf.Rule
	switch h.Kind {
	case cluster.HoldExclusive, cluster.HoldExclusiveInBlock: // the node's largest namespaces each get a counter of their own
		for _, pods := range b.Pods.CountedNamespaces {
			set := "pods-of-" + pods.Namespace
			t.Sets = append(t.Sets, nf.Set{Name: set, Addrs: pods.Addrs})
			rules = append(rules, nf.Rule{Match: nf.Match{SrcSet: set}, Count: NotSelectedOf(pods.Namespace)})
		}
	case cluster.HoldInPool:
		rules = append(rules, nf.Rule{
			Match: nf.Match{State: nf.Established, Protocol: b.tcp}, Action: nf.SetConnMark(ResetMark(b.Tunnel.Marks)),
			Why: "postrouting cannot send a reset, so the next packet gets it",
		})
	}
	stop := nf.Rule{Count: counter, Action: nf.Drop{}}
	if h.Reject {
		stop.Action = nf.Reject{}
	}
	t.Chains = append(t.Chains, nf.Chain{Name: counter, Rules: append(rules, stop)})
}

func (b *builder) spareDNSAndAPI() []nf.Rule {
	// The agent cannot know all resolvers: a pod may have its own, and the DNS pods may be outside the known pod CIDRs.
	rules := []nf.Rule{{
		Match: nf.Match{Protocol: nf.Protocols{"tcp", "udp"}, DstPort: dnsPort}, Action: nf.Return{}, Why: "DNS stays reachable",
	}}
	for _, server := range b.APIServers {
		if b.Family.Has(server.Addr()) {
			to := nf.Match{Dst: server.Addr(), Protocol: b.tcp, DstPort: server.Port()}
			rules = append(rules, nf.Rule{Match: to, Action: nf.Return{}, Why: "the API server stays reachable"})
		}
	}
	return rules
}

// enterHolds returns the entry rules of the holds for which applies is true. Each rule also has the conditions of packets.
func (b *builder) enterHolds(packets nf.Match, applies func(cluster.Hold) bool) (rules []nf.Rule) {
	for _, h := range b.Holds {
		if !applies(h) {
			continue
		}
		enter := nf.Jump{Chain: holdName(h)}
		if len(h.From.Pods) > 0 {
			known := packets
			known.SrcSet = holdName(h)
			rules = append(rules, nf.Rule{Match: known, Action: enter})
		}
		for _, cidr := range h.From.UnknownIn {
			unknown := packets
			unknown.SrcNet, unknown.NotSrcSet = cidr, KnownPodSet
			rules = append(rules, nf.Rule{Match: unknown, Action: enter})
		}
	}
	return rules
}

func ifMasqueraded(h cluster.Hold) bool { return h.IfMasqueraded }

func ifDNATed(h cluster.Hold) bool { return len(h.Dialled.Sources) > 0 }

func unconditional(h cluster.Hold) bool { return !ifMasqueraded(h) && !ifDNATed(h) }

// holdNewConnections returns the rules for the packets that no route has matched, before they are masqueraded.
func (b *builder) holdNewConnections() []nf.Rule {
	rules := slices.Concat(b.enterHolds(nf.Match{DNATed: true}, ifDNATed), b.enterHolds(nf.Match{}, unconditional))
	if b.Inlets && b.Overlay && slices.ContainsFunc(b.Holds, ifMasqueraded) { // Cilium can masquerade in BPF, after netfilter
		rules = append(rules, nf.Rule{Match: nf.Match{In: Inlet, State: nf.New}, Action: nf.Jump{Chain: masqueradedChain}})
	}
	return rules
}

const masqueradedChain = "masqueraded"

// holdMasqueraded returns the chains that lead to the holds on masqueraded packets. The first runs after SNAT, in postrouting.
func (b *builder) holdMasqueraded() []nf.Chain {
	return []nf.Chain{
		{Name: masqueradedHook, Hook: nf.BeforeQueue, Rules: []nf.Rule{
			{Match: b.masqueraded(nf.New), Action: nf.Goto{Chain: masqueradedChain}},
		}},
		{Name: masqueradedChain, Rules: append([]nf.Rule{
			{Match: nf.Match{DNATed: true}, Action: nf.Return{}, Why: "kube-proxy masquerades some connections to Services"},
		}, b.enterHolds(nf.Match{BeforeSNAT: true}, ifMasqueraded)...)},
	}
}

const masqueradedHook = "after-snat"

// masqueraded matches the forwarded packets that the node has masqueraded. HostZone leaves out those that a gateway on this host
// has SNATed to a VIP.
func (b *builder) masqueraded(state nf.State) nf.Match {
	return nf.Match{State: state, SNATed: true, HostZone: true, Received: true, NotOut: b.Tunnel.Device}
}
