package snat

import (
	"cmp"
	"fmt"
	"net/netip"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// Pods share a gateway's source ports and conntrack table. When a namespace exceeds its fair share of them (share.go), or a pod
// its route's connectionsPerPod (limits.go), the gateway restricts it. This file turns restrictions into nftables rules.

// RefusedShare counts the new connections that are rejected to keep a namespace within its share of source ports or conntrack
// entries.
const RefusedShare = "refused_share"

// Restriction rejects new connections. There are three kinds:
//   - If Route is set, one pod has too many connections on that route.
//   - If Resource is set, a namespace holds too many of a VIP's source ports towards one destination.
//   - If neither is set, a namespace holds too much of the conntrack table.
type Restriction struct {
	Route    string   // the EgressRoute whose connectionsPerPod Pod has reached, or ""
	Resource Resource // what the namespace holds too much of, if Route is ""
	// PerSecond is how many new connections a second still pass. A namespace that nears its share is rate-limited (paced), or
	// it could use up the rest before the gateway next counts the connections.
	PerSecond int
	// Pod is the restricted pod, or the one that holds the most in the restricted namespace.
	Pod            Pod
	PodHolds       int // with a Route, Pod's open connections; otherwise its part of NamespaceHolds
	NamespaceHolds int // how many ports or conntrack entries the namespace holds
	Size           int // how many ports or entries there are in all; with a Route, its connectionsPerPod
}

// Scope returns the restriction without the fields that only describe it. Equal scopes give equal rules.
func (r Restriction) Scope() Restriction {
	if r.Route != "" {
		return Restriction{Route: r.Route, Pod: r.Pod}
	}
	return Restriction{Resource: r.Resource, PerSecond: r.PerSecond, Pod: Pod{Namespace: r.Pod.Namespace}}
}

func (r Restriction) compare(s Restriction) int {
	return cmp.Or(cmp.Compare(r.Route, s.Route), cmp.Compare(r.Resource.String(), s.Resource.String()), r.Pod.compare(s.Pod))
}

// Covers reports whether the restriction applies to a pod's new connection on the route. ports is the Resource from which that
// connection would take its source port.
func (r Restriction) Covers(namespace, pod, route string, ports Resource) bool {
	if r.Route != "" {
		return r.Pod.Namespace == namespace && r.Pod.Name == pod && r.Route == route
	}
	return r.Pod.Namespace == namespace && (r.Resource == ports || r.Resource == Resource{})
}

// Problem describes the restriction. It names nothing of another namespace, so it may go into a pod's Event.
func (r Restriction) Problem() cluster.Problem {
	if r.Route != "" {
		return cluster.PodOverLimit.On(cluster.KindPod.Named(r.Pod.Namespace+"/"+r.Pod.Name), fmt.Sprintf(
			"has %d open connections and EgressRoute %s allows %d, so its new connections are rejected: close some, "+
				"or raise spec.limits.connectionsPerPod", r.PodHolds, r.Route, r.Size))
	}
	kind := cluster.NamespaceOverShare
	consequence := "its new connections are rejected"
	if r.PerSecond > 0 {
		kind = cluster.NamespacePaced
		consequence = fmt.Sprintf("it may open at most %d connections a second", r.PerSecond)
	}
	return kind.On(cluster.KindNamespace.Named(r.Pod.Namespace), fmt.Sprintf(
		"holds %d of the %d %s, which other namespaces need too, so %s: look for a connection leak in pod %s, which holds %d",
		r.NamespaceHolds, r.Size, r.Resource, consequence, r.Pod.Name, r.PodHolds))
}

// restrictionChains returns the chains and sets that carry out cfg.Restrictions. It returns none until this gateway has had its
// first restriction. From then on the chains stay, even without restrictions. Removing a base chain would empty all NFQUEUEs, and
// so drop the DNS responses that this host's agent has queued there.
//
// marks has each VIP's ct mark. replyMark is the fwmark that routes a packet into the tunnel to its pod, and noMark clears it.
func restrictionChains(cfg Config, plan cluster.Plan, marks map[netip.Addr]uint32, noMark, replyMark nf.Masked) ([]nf.Chain, []nf.Set) {
	if !cfg.EverRestricted {
		return nil, nil
	}
	rules, sets := restrictionRules(cfg, plan, marks)
	// own has the selected pods on this gateway's node.
	own := nf.Set{Name: "own-pods"}
	for i := range plan.Pods {
		if plan.Pods[i].Node == cfg.Node {
			own.Addrs = append(own.Addrs, plan.Pods[i].Addr)
		}
	}
	device := cfg.Tunnel.Device
	return []nf.Chain{
		// Check the first packet (Unconfirmed) of each connection from the tunnel against the restrictions.
		{Name: "restrict", Hook: nf.ForwardMangle, Early: true, Rules: []nf.Rule{
			{Match: nf.Match{Zone: cfg.Zone, Unconfirmed: true, In: device}, Action: nf.Goto{Chain: "restrictions"}},
		}},
		{Name: "restrictions", Rules: append([]nf.Rule{
			{Match: nf.Match{State: nf.MidStream}, Action: nf.Return{}, Why: "an open connection that was not replicated"},
		}, rules...)},
		{Name: "rejection", Rules: []nf.Rule{{Action: nf.Reject{}}}},
		// The kernel answers a rejected packet with a reset or an ICMP error. These two chains send that answer to the pod
		// through the tunnel, by setting replyMark and clearing it after routing.
		{Name: "rejection-back", Hook: nf.OutputRoute, Rules: []nf.Rule{
			{
				Match: nf.Match{Protocol: nf.ICMP(inet.IPv4), DstSet: own.Name}, Action: nf.Return{},
				Why: "from the tunnel, this host's address would be a martian source",
			},
			{
				Match:  nf.Match{Zone: cfg.Zone, Direction: nf.Reply, Unconfirmed: true, DstSet: podSet},
				Action: nf.SetMark(replyMark), Why: "a rejection returns through the tunnel",
			},
		}},
		{Name: "rejection-out", Hook: nf.BeforeQueue, Rules: []nf.Rule{
			{
				Match: nf.Match{Mark: &replyMark, Zone: cfg.Zone, Out: device}, Action: nf.SetMark(noMark),
				Why: "clear the fwmark, which survives decapsulation on the same host",
			},
		}},
	}, append(sets, own)
}

// restrictionRules returns a rule and a set for each restricted namespace and resource, and for each route with restricted pods.
func restrictionRules(cfg Config, plan cluster.Plan, marks map[netip.Addr]uint32) (rules []nf.Rule, sets []nf.Set) {
	// Collect the addresses of each restricted pod and namespace. A namespace's key is a Pod without a name.
	addrs := map[Pod][]netip.Addr{}
	for _, r := range cfg.Restrictions {
		addrs[r.Scope().Pod] = nil
	}
	for i := range plan.Pods {
		p := &plan.Pods[i]
		for _, scope := range []Pod{podOf(p), {Namespace: p.Namespace}} {
			if list, restricted := addrs[scope]; restricted {
				addrs[scope] = append(list, p.Addr)
			}
		}
	}
	reject := func(m nf.Match, pods []netip.Addr, counter string) {
		if len(pods) > 0 {
			m.SrcSet = fmt.Sprint("restricted-", len(sets))
			sets = append(sets, nf.Set{Name: m.SrcSet, Addrs: pods})
			rules = append(rules, nf.Rule{Match: m, Count: counter, Action: nf.Goto{Chain: "rejection"}})
		}
	}
	limited := map[string][]netip.Addr{} // by route: the pods that have reached its connectionsPerPod
	for _, r := range cfg.Restrictions {
		pods := addrs[r.Scope().Pod]
		m := nf.Match{Above: nf.Rate{PerSecond: uint64(r.PerSecond)}} // with a rate, only the packets above it match
		// Resource.VIP may be a further egress IP that moves with a VIP. Blocks.VIP then returns that VIP.
		mark := marks[plan.Blocks.VIP(r.Resource.VIP)]
		switch to := r.Resource.To; {
		case r.Route != "":
			limited[r.Route] = append(limited[r.Route], pods...)
		case r.PerSecond > 0 && cfg.WithoutRates: // no rule, because this kernel cannot limit rates
		case r.Resource == Resource{}: // the conntrack table
			reject(m, pods, RefusedShare)
		case mark != 0: // the VIP is of this table's family
			// Match the connections that need these source ports: the same egress IP, destination and protocol.
			m = fromSource(cfg, plan, m, r.Resource.VIP, mark)
			m.Dst = to.Addr
			m.Protocol = nf.Protocols{cluster.Protocol(to.Protocol).String()}
			m.DstPort = to.Port
			if r.Resource.Lower { // only the source ports below the NodePorts are scarce
				m.SrcPorts = cfg.LowerRange()
			}
			reject(m, pods, RefusedShare)
		}
	}
	for _, r := range plan.Routes {
		reject(nf.Match{ConnMark: &nf.Masked{Value: WithRoute(0, r.ID), Mask: RouteMask}}, cluster.SortedAddrs(limited[r.Name]), LimitConnections)
	}
	return rules, sets
}
