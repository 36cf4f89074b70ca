package steer

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// The inlets are the devices by which packets enter netfilter on a node with Cilium. Sallyport's BPF programs
// (datapath/bpf/cilium) redirect DNS responses to the ingress of ResponseInlet, and all other packets to that of Inlet. The
// inlets are the two ends of a veth pair, across which no traffic is sent.
const (
	Inlet         = tunnel.CiliumIgnoredPrefix + "in"
	ResponseInlet = tunnel.CiliumIgnoredPrefix + "dns"
)

// Proxied counts the packets that a route matched on their way to Cilium's L7 proxy, which would connect from the node's IP.
const Proxied = "l7_proxied"

// toProxy is the fwmark of packets that Cilium redirects to a proxy.
var toProxy = nf.Masked{Value: 0x200, Mask: tunnel.CiliumMagicMask}

// Caught tells the BPF programs on a node with Cilium which packets to catch. Cilium forwards pods' packets past netfilter, so
// the programs must redirect those that the agent's nftables rules act on.
//
// The lookup has two steps. A packet's source address gives a Sender, and the Sender's class gives the destinations to catch.
// Pods with the same routes share a class.
type Caught struct {
	Pods   map[netip.Addr]Sender
	Ranges map[netip.Prefix]Sender // for the addresses that are not in Pods
	// Classes has the destinations of each Sender.Class. A class keeps its name when its destinations change.
	Classes map[string][]nf.Target
	// Except has the destinations whose packets are never caught, even if a class lists them.
	Except []netip.Prefix
	// NonPodAddrs may be in Ranges, but belong to no pod.
	NonPodAddrs []netip.Addr
}

// Sender says which packets of a pod, or of a pod CIDR, must go to netfilter.
type Sender struct {
	Class      string // "": netfilter needs to see no destination
	InspectDNS bool   // its DNS responses are inspected
}

// NewCaught returns a Caught without any packet.
func NewCaught() *Caught {
	return &Caught{Pods: map[netip.Addr]Sender{}, Ranges: map[netip.Prefix]Sender{}, Classes: map[string][]nf.Target{}}
}

// Add adds the packets of one address family that the agent's rules act on:
//   - those that the plan's routes match, also from pods in podRanges that the agent does not know yet
//   - hairpin connections, from this node's pods to a VIP's ports
//   - the DNS responses to the pods in responses
func (c *Caught) Add(v6 bool, plan cluster.Plan, podRanges cluster.UnknownPodRanges, hairpin cluster.Hairpin, responses Responses) {
	// The destinations come from the classifiers that the nftables rules use, which map each destination to a value other than 0.
	// Only a match counts here, so all get the same value.
	const matchValue = 1
	// plan.Excluded has the cluster's own CIDRs, which no route matches. Most go into c.Except, so that their packets are never
	// caught.
	//
	// A CIDR that contains a VIP cannot go there, because some packets to VIPs must be caught: those of hairpin connections, and
	// those of pods whose annotation names a route that they cannot use (routeless.go). Such a CIDR goes into excludedWithVIPs,
	// and is subtracted from each route's destinations instead.
	var excludedWithVIPs []netip.Prefix
	for _, p := range plan.Excluded {
		if i, _ := slices.BinarySearchFunc(plan.VIPs, p.Addr(), netip.Addr.Compare); i < len(plan.VIPs) && p.Contains(plan.VIPs[i]) {
			excludedWithVIPs = append(excludedWithVIPs, p)
		} else {
			c.Except = append(c.Except, p)
		}
	}
	// everyPod has the destinations that are caught for all pods, selected or not: those of exclusive routes, which other pods
	// must not reach, and the hairpin ports.
	everyPod := withExceptions(cluster.ExclusiveClassifier(exclusiveClassifier, plan, matchValue).DefaultTargets, excludedWithVIPs)
	for _, call := range hairpin.Callbacks {
		port := nf.ProtocolPorts{Protocol: uint8(call.Protocol), Ports: nf.Ports{First: call.Port, Last: call.Port}}
		everyPod = append(everyPod, nf.Target{CIDR: netip.PrefixFrom(call.VIP, call.VIP.BitLen()), Ports: []nf.ProtocolPorts{port}, Value: matchValue})
	}
	// addClass adds a class with the destinations in own and in everyPod. It returns the name of the class, or "" if it would be
	// empty.
	addClass := func(name string, own []nf.Target) string {
		if len(own)+len(everyPod) == 0 {
			return ""
		}
		name = fmt.Sprint(name, " IPv6:", v6)
		if c.Classes[name] == nil {
			c.Classes[name] = slices.Concat(withExceptions(own, excludedWithVIPs), everyPod)
		}
		return name
	}
	// A pod that the agent does not know yet may turn out to be selected, so it gets the destinations of all fail-closed
	// routes.
	for _, pods := range podRanges.Ranges {
		c.Ranges[pods] = Sender{Class: addClass("unknown", cluster.FailClosedClassifier(unknownPodClassifier, plan, matchValue).DefaultTargets), InspectDNS: len(plan.Hosts()) > 0}
	}
	unselected := addClass("unselected", nil)
	for _, pod := range podRanges.Known {
		c.Pods[pod] = Sender{Class: unselected}
	}
	routes := cluster.Classifier(routeClassifier, plan, func(cluster.PlannedRoute) uint32 { return matchValue })
	// A selected pod's class is named after its routes. routes.Sources is in the order of plan.Pods.
	for i, pod := range plan.Pods {
		var names strings.Builder
		for _, route := range pod.Routes {
			names.WriteString(plan.Routes[route].Name + ",")
		}
		c.Pods[pod.Addr] = Sender{Class: addClass(names.String(), routes.Classes[routes.Sources[i].Class]), InspectDNS: slices.Contains(responses.Pods, pod.Addr)}
	}
	c.NonPodAddrs = append(c.NonPodAddrs, plan.VIPs...)
}

// withExceptions returns a copy of the targets, with the ranges added to their exceptions.
func withExceptions(targets []nf.Target, ranges []netip.Prefix) []nf.Target {
	targets = slices.Clone(targets)
	for i := range targets {
		for _, p := range ranges {
			if t := &targets[i]; t.CIDR.Overlaps(p) {
				t.Except = append(slices.Clip(t.Except), p)
			}
		}
	}
	return targets
}

// AddInlets adapts a complete table of the agent to packets that come in by the inlets, and to Cilium's own rules.
func AddInlets(t *nf.Table, cfg tunnel.Config) {
	for i := range t.Chains {
		switch c := &t.Chains[i]; {
		case strings.HasPrefix(c.Name, toVIPPrefix): // a chain that marks a packet for a VIP
			c.Rules = slices.Insert(c.Rules, 0, nf.Rule{Match: nf.Match{Mark: &toProxy}, Count: Proxied, Action: nf.Drop{}, Why: "Cilium's L7 proxy would connect from the node's IP"})
		case c.Hook == nf.PreroutingTranslated: // the chain that classifies pods' packets
			// Position 1 is after the chain's first rule, which handles the packets that arrive with a fwmark.
			c.Rules = slices.Insert(c.Rules, 1, nf.Rule{
				Match: nf.Match{State: nf.Untracked, NotMark: &toProxy, NotIn: cfg.Device, SrcSet: knownPodSet}, Action: nf.Return{},
				Why: "the CNI has turned conntrack off: the packet comes again by the inlet, tracked",
			})
		case c.Name == hairpinSource: // the chain that masquerades hairpin connections
			// The chain's rule masquerades only connections to endpoints on this node. Add a copy for all endpoints.
			rule := c.Rules[0]
			rule.Match.DstSet, rule.Match.SrcSet, rule.Why = "", knownPodSet, "the CNI would deliver any endpoint's reply past netfilter"
			c.Rules = append(c.Rules, rule)
		}
	}
	// Conntrack must see both directions of a caught connection: the pod's packets from Inlet, and the replies from the tunnel.
	// Assigning a conntrack zone, here the default zone 0, makes the kernel track a packet in spite of Cilium's later NOTRACK
	// rule. A gateway on this host also assigns a zone at this hook, but to other packets, so the order of its chain and this
	// one does not matter.
	track := nf.Zone{}
	t.Chains = append(t.Chains, nf.Chain{Name: "inlets", Hook: nf.PreroutingRaw, Early: true, Rules: []nf.Rule{
		{Match: nf.Match{In: ResponseInlet}, Action: nf.NoTrack{}, Why: "a DNS response on a detour to the agent"},
		{Match: nf.Match{In: Inlet}, Action: track},
		{Match: nf.Match{In: cfg.Device, DstSet: knownPodSet}, Action: track},
	}})
	t.Counters = append(t.Counters, Proxied)
	t.PrefilteredDevices = []string{Inlet, ResponseInlet} // gets them accept rules in the host firewall's FORWARD chain
}
