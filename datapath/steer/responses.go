package steer

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// Uninspected counts the DNS responses that were dropped because no agent was there to inspect them.
const Uninspected = "dns_uninspected"

const (
	dnsPort   = 53
	dnsPodSet = "named" // set of the pods whose DNS responses are inspected

	// questionAt is the offset of the question's name in a UDP datagram: after the UDP header and the DNS header.
	questionAt = 8 + 12
)

// Responses builds the nftables rules that hand DNS responses to the node's agent, if they go to a pod with FQDN destinations.
// The agent inspects each response, so that the pod gets only addresses that the rules send through the VIP.
//
// The chain dns-before-queue gives the responses a fwmark. Table sally_dns then queues them for the agent, whose verdict clears
// the mark. A response that still has the mark in dns-after-queue was not inspected. It is dropped if it is about a route's
// hostname. Otherwise it passes, so that pods can resolve other names while the agent is down.
type Responses struct {
	Tunnel tunnel.Config
	// Pods are the known pods whose responses are inspected. Responses to pods that the agent does not know yet are inspected
	// too.
	Pods []netip.Addr
	// Aliases are DNS names that no route lists, but whose CNAME chain has led to a route's hostname.
	Aliases []string
	// Uplinks are the interfaces that lead to other nodes, and to none of this node's pods. Responses that leave by them are not
	// inspected here. Their addresses alone would not show that, because an unknown pod may have any address of the CNI's pool.
	Uplinks []string
}

// Queue describes the packets that go to the NFQUEUE with this number: DNS responses with the fwmark from dns-before-queue.
//
// That fwmark is borrowed. A gateway on this host also uses it, for the partners' replies that it tunnels to pods. Those replies
// leave by the tunnel device, so NotOut keeps them out of the queue.
//
// The mark does not touch the bits of tunnel.CiliumMagicMask, because Cilium recognises the responses of its DNS proxy by those.
func (r Responses) Queue(number uint16) nf.Queue {
	marks := r.Tunnel.Marks
	return nf.Queue{
		Number: number, Mark: nf.Masked{Value: marks.Value(marks.ReplySlot()), Mask: marks.SlotBits()},
		SrcPort: dnsPort, NotOut: r.Tunnel.Device,
	}
}

// AddTo adds the rules to the agent's table. It adds none unless a route has a hostname. unknownPods has the CIDRs in which
// a pod that the agent does not know yet can have its address.
func (r Responses) AddTo(t *nf.Table, plan cluster.Plan, unknownPods cluster.UnknownPodRanges) {
	hosts := plan.Hosts()
	if len(hosts) == 0 {
		return
	}
	tcp, udp := nf.Protocols{"tcp"}, nf.Protocols{"udp"}
	mark := r.Queue(0).Mark // the mark does not depend on the queue's number
	response := nf.Match{
		Protocol: nf.Protocols{"tcp", "udp"}, SrcPorts: nf.Ports{First: dnsPort, Last: dnsPort}, NotOut: r.Tunnel.Device,
	}
	marked := response
	marked.Mark = &mark

	toPod := nf.Chain{Name: "dns-to-pod", Rules: []nf.Rule{
		// A response without an answer gives the pod no address, so it needs no inspection.
		{Match: nf.Match{Protocol: udp, NoDNSAnswer: true}, Action: nf.Return{}},
		{Match: nf.Match{DstSet: dnsPodSet}, Action: nf.SetMark(mark)},
		// Any other known pod has no FQDN destinations.
		{Match: nf.Match{DstSet: KnownPodSet}, Action: nf.Return{}},
	}}
	for _, uplink := range r.Uplinks {
		toPod.Rules = append(toPod.Rules, nf.Rule{Match: nf.Match{Out: uplink}, Action: nf.Return{}})
	}
	for _, pods := range unknownPods.Ranges {
		toPod.Rules = append(toPod.Rules, nf.Rule{
			Match: nf.Match{DstNet: pods}, Action: nf.SetMark(mark), Why: "a pod that the agent does not know yet",
		})
	}
	pods := ofFamily(t.Family, r.Pods)
	wildcards := slices.DeleteFunc(slices.Clone(hosts), isExact)
	t.Sets = append(t.Sets, nf.Set{Name: dnsPodSet, Addrs: pods})
	t.Counters = append(t.Counters, Uninspected)
	t.Chains = append(t.Chains,
		nf.Chain{
			Name: "dns-before-queue", Hook: nf.BeforeQueue, Rules: []nf.Rule{{Match: response, Action: nf.Goto{Chain: toPod.Name}}},
		},
		nf.Chain{
			Name: "dns-after-queue", Hook: nf.AfterQueue,
			Rules: []nf.Rule{{Match: marked, Action: nf.Goto{Chain: "dns-uninspected"}}},
		},
		toPod,
		nf.Chain{Name: "dns-uninspected", Rules: []nf.Rule{
			{Action: nf.SetMark{Mask: mark.Mask}}, // clears the mark
			{Match: nf.Match{Protocol: tcp}, Count: Uninspected, Action: nf.Drop{}, Why: "a rule cannot match names in DNS over TCP"},
			{Action: nf.Goto{Chain: "dns-aliases"}},
		}},
		// The next chains drop the responses about aliases, then about wildcards, and then about the pod's exact hostnames (those
		// without a wildcard). The aliases have their own chain, because they change more often than the hostnames.
		// addPerPodChains adds the chain dns-by-pod, which falls back to dns-exact.
		nf.Chain{Name: "dns-aliases", Rules: append(dropResponses(r.Aliases), nf.Rule{Action: nf.Goto{Chain: "dns-hosts"}})},
		nf.Chain{Name: "dns-hosts", Rules: append(dropResponses(wildcards), nf.Rule{Action: nf.Goto{Chain: "dns-by-pod"}})},
		nf.Chain{Name: "dns-exact", Rules: dropResponses(exactHosts(hosts))},
	)
	addPerPodChains(t, plan, pods)
}

// maxPerPodRules limits the number of rules that addPerPodChains adds. Pods whose chain would exceed the limit share the chain
// dns-exact, which drops the uninspected responses about the exact hostnames of all routes.
const maxPerPodRules = 4096

// addPerPodChains adds chains that drop a pod's uninspected responses about the exact hostnames of its own routes, and of no
// others. A team that may edit its route can add exact hostnames to it, and must not thereby affect the DNS of other teams' pods.
// Wildcards need no such chains, because a team cannot add any. Pods with the same hostnames share a chain, so a new pod usually
// changes only the set of that chain.
func addPerPodChains(t *nf.Table, plan cluster.Plan, pods []netip.Addr) {
	podsOf, rules := map[string][]netip.Addr{}, 0 // podsOf is by chain name
	chainOf := map[string]string{}                // a pod's routes, as text → the name of their chain
	hostsOf := map[string][]string{}              // by chain name
	for _, p := range plan.Pods {
		if !slices.Contains(pods, p.Addr) {
			continue
		}
		routes := fmt.Sprint(p.Routes)
		if chainOf[routes] == "" {
			var podPlan cluster.Plan
			for _, r := range p.Routes {
				podPlan.Routes = append(podPlan.Routes, plan.Routes[r])
			}
			hosts := exactHosts(podPlan.Hosts())
			chainOf[routes] = fmt.Sprintf("dns-of-%.8x", sha256.Sum256([]byte(strings.Join(hosts, " "))))
			hostsOf[chainOf[routes]] = hosts
		}
		podsOf[chainOf[routes]] = append(podsOf[chainOf[routes]], p.Addr)
	}
	var dispatch []nf.Rule
	for _, name := range slices.Sorted(maps.Keys(podsOf)) {
		if hosts := hostsOf[name]; rules+len(hosts) <= maxPerPodRules {
			rules += len(hosts)
			t.Sets = append(t.Sets, nf.Set{Name: name, Addrs: podsOf[name]})
			t.Chains = append(t.Chains, nf.Chain{Name: name, Rules: dropResponses(hosts)})
			dispatch = append(dispatch, nf.Rule{Match: nf.Match{DstSet: name}, Action: nf.Goto{Chain: name}})
		}
	}
	t.Chains = append(t.Chains, nf.Chain{Name: "dns-by-pod", Rules: append(dispatch, nf.Rule{Action: nf.Goto{Chain: "dns-exact"}})})
}

func isExact(host string) bool { return !strings.HasPrefix(host, "*") }

func exactHosts(hosts []string) []string {
	return slices.DeleteFunc(slices.Clone(hosts), func(host string) bool { return !isExact(host) })
}

// dropResponses returns rules that drop the DNS responses whose question is one of the hostnames, with or without a search
// domain after it. A rule compares bytes at a fixed offset. So *.example.com needs one rule for each offset at which
// "example.com" can begin, that is, for each length of the label before it.
func dropResponses(hosts []string) (rules []nf.Rule) {
	if cluster.WildcardRules(hosts) > cluster.MostWildcardRules {
		return []nf.Rule{{Count: Uninspected, Action: nf.Drop{}, Why: "too many wildcards to tell their names from others"}}
	}
	for _, host := range hosts {
		domain, first, last := cluster.DomainOffsets(host)
		for offset := first; offset <= last; offset++ {
			rules = append(rules, nf.Rule{
				Match: nf.Match{DNSQuery: &nf.QueryName{Name: domain, At: questionAt + offset}}, Count: Uninspected, Action: nf.Drop{},
			})
		}
	}
	return rules
}
