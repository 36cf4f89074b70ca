package steer

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/netfilter"
)

// AskedByTCP counts DNS queries for a route's name that came over TCP, which the agent does not serve.
const AskedByTCP = "asked_by_tcp"

// Counters of the DNS queries that are diverted to the agent, and of those that the host's firewall lets through to it.
// They are read in the order of their names, so a query that arrives between the two reads is never counted as lost.
const (
	QuestionsLed     = "questions_1_led"
	QuestionsArrived = "questions_2_arrived"
)

const (
	named   = "named" // set of the pods that have a route with a host name
	dnsPort = 53
)

// Questions diverts the pods' DNS queries for routes' names, and no others, to the node's agent. Resolvers ask for many
// names from one port, so each packet is judged, not each connection. That is why the diverted queries get a conntrack
// zone of their own.
type Questions struct {
	Zone uint16
	At   netip.AddrPort // where the agent answers, in the table's address family
}

// Into adds the rules to the agent's table. It adds none unless a route has a host name.
func (q Questions) Into(t *nf.Table, plan cluster.Plan, h cluster.Hold) {
	var hosts []string
	for _, r := range plan.Routes {
		hosts = append(hosts, r.Hosts...)
	}
	slices.Sort(hosts)
	if hosts = slices.Compact(hosts); len(hosts) == 0 || !q.At.IsValid() {
		return
	}
	var pods []netip.Addr
	for _, p := range plan.Pods {
		if slices.ContainsFunc(p.Routes, func(r int) bool { return len(plan.Routes[r].Hosts) > 0 }) {
			pods = append(pods, p.Addr)
		}
	}
	t.Sets = append(t.Sets, nf.Set{Name: named, Addrs: pods})
	t.Counters = append(t.Counters, AskedByTCP, QuestionsLed, QuestionsArrived)
	asking := nf.Chain{Name: "asking", Rules: []nf.Rule{{Match: nf.Match{SrcSet: named}, Action: nf.Goto{Chain: "asked"}}}}
	for _, r := range h.Ranges {
		asking.Rules = append(asking.Rules, nf.Rule{Match: nf.Match{SrcNet: r, NotSrcSet: known}, Action: nf.Goto{Chain: "asked"}, Why: "a pod that nobody knows yet"})
	}
	asked := nf.Chain{Name: "asked"}
	var chains []nf.Chain
	tcp, udp := nf.Protocols{"tcp"}, nf.Protocols{"udp"}
	for _, by := range []struct {
		name  string
		match nf.Match
		text  int // offset of the DNS message; over TCP its length precedes it (RFC 1035, 4.2.2)
		rule  nf.Rule
	}{
		{"udp", nf.Match{Protocol: udp}, 8, nf.Rule{Count: QuestionsLed, Action: nf.Zone{ID: q.Zone}}},
		{"tcp", nf.Match{Protocol: tcp, TCPHeader: 20}, 20 + 2, nf.Rule{Count: AskedByTCP, Action: nf.Reset{}}},
		{"tcp-timed", nf.Match{Protocol: tcp, TCPHeader: 32}, 32 + 2, nf.Rule{Count: AskedByTCP, Action: nf.Reset{}}},
	} {
		const header = 12
		by.rule.Match.Protocol = by.match.Protocol
		first, of := search(hosts, by.text+header, "asked-"+by.name, by.rule)
		asked.Rules = append(asked.Rules, nf.Rule{Match: by.match, Action: first})
		chains = append(chains, of...)
	}
	port := nf.Ports{First: q.At.Port(), Last: q.At.Port()}
	t.Chains = append(append(t.Chains,
		nf.Chain{Name: "questions", Hook: nf.PreroutingRaw, Early: true, Rules: []nf.Rule{ // before NodeLocal DNSCache exempts its address from tracking
			{Match: nf.Match{Protocol: nf.Protocols{"tcp", "udp"}, DstPort: dnsPort}, Action: nf.Goto{Chain: "asking"}},
		}},
		nf.Chain{Name: "here", Hook: nf.PreroutingNAT, Rules: []nf.Rule{
			{Match: nf.Match{Protocol: udp, DstPort: dnsPort, Zone: q.Zone}, Action: nf.Divert{To: q.At}},
		}},
		nf.Chain{Name: "only-asked", Hook: nf.InputFilter, Rules: []nf.Rule{
			{Match: nf.Match{Dst: q.At.Addr(), Protocol: udp, DstPort: q.At.Port(), NotZone: q.Zone}, Action: nf.Drop{}, Why: "sent here by nothing of ours"},
		}},
		nf.Chain{Name: "arrived", Hook: nf.InputBehind, Rules: []nf.Rule{
			{Match: nf.Match{Dst: q.At.Addr(), Protocol: udp, DstPort: q.At.Port(), Zone: q.Zone}, Count: QuestionsArrived},
		}},
		nf.Chain{Name: "answers", Hook: nf.OutputRaw, Early: true, Rules: []nf.Rule{
			{Match: nf.Match{Src: q.At.Addr(), Protocol: udp, SrcPorts: port}, Action: nf.Zone{ID: q.Zone}},
			{Match: nf.Match{Closed: q.At.Port()}, Action: nf.Drop{}, Why: "an agent that restarts is late, not gone"},
		}},
		asking, asked,
	), chains...)
}
