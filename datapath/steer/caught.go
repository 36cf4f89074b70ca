package steer

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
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

// Add adds the packets of one address family that the node's rules act on:
//   - those that its routes match, and those that it holds back
//   - hairpin connections, from this node's pods to a VIP's ports
//   - the pods' connections to the holders' API, which the rules drop
//   - the DNS responses to the pods in responses
func (c *Caught) Add(n Node, hairpin cluster.Hairpin, responses Responses) {
	routes := cluster.Hold{Kind: "routes", From: cluster.Senders{Pods: n.Plan.PodAddrs()}}
	routes.To = cluster.Classifier("", n.Plan, func(cluster.PlannedRoute) uint32 { return cluster.Matched })
	ports := cluster.Hold{Kind: "hairpin", From: cluster.Senders{Pods: n.Pods.Known, UnknownIn: n.Pods.Ranges}}
	catchPort := func(addr netip.Addr, protocol cluster.Protocol, number uint16) {
		port := nf.ProtocolPorts{Protocol: uint8(protocol), Ports: nf.Ports{First: number, Last: number}}
		target := nf.Target{CIDR: netip.PrefixFrom(addr, addr.BitLen()), Ports: []nf.ProtocolPorts{port}, Value: cluster.Matched}
		ports.To.DefaultTargets = append(ports.To.DefaultTargets, target)
	}
	for _, call := range hairpin.Callbacks {
		catchPort(call.VIP, call.Protocol, call.Port)
	}
	floating := slices.Clone(n.Plan.VIPs)
	for _, v := range n.VIPs {
		if n.HolderAPIPort != 0 {
			catchPort(v.Inside, cluster.TCP, n.HolderAPIPort)
			floating = append(floating, v.Inside)
		}
	}
	// Cilium translates Services before the programs see a packet. In native routing mode it masquerades nothing into the pod pool.
	cannotCatch := func(h cluster.Hold) bool { return ifDNATed(h) || (h.IfMasqueraded && !n.Overlay) }
	holds := slices.DeleteFunc(slices.Clone(n.Holds), cannotCatch)

	for _, pod := range n.Pods.Known {
		c.Pods[pod] = Sender{}
	}
	for _, pod := range ofFamily(n.Family, responses.Pods) {
		c.Pods[pod] = Sender{InspectDNS: true}
	}
	for _, cidr := range n.Pods.Ranges {
		c.Ranges[cidr] = Sender{InspectDNS: len(n.Plan.Hosts()) > 0}
	}
	neverCaught := neverCaught(n.Plan, holds, cluster.SortedAddrs(floating))
	for _, h := range slices.Concat([]cluster.Hold{routes, ports}, holds) {
		c.catch(n, h, neverCaught)
	}
	c.deleteUnusedClasses()
	c.Except = append(c.Except, slices.SortedFunc(maps.Keys(neverCaught), netip.Prefix.Compare)...)
	c.NonPodAddrs = append(c.NonPodAddrs, n.Plan.VIPs...)
}

// neverCaught returns the cluster's own CIDRs that can be exceptions of all classes, and so need to be stored only once. It leaves
// out two kinds: those with one of the sorted floating addresses, and the parts of the pod pool or of a block that a hold
// must see.
func neverCaught(plan cluster.Plan, holds []cluster.Hold, floating []netip.Addr) map[netip.Prefix]bool {
	never := map[netip.Prefix]bool{}
	pool, blocks := heldCIDRs(holds, ifMasqueraded), heldCIDRs(holds, cluster.Hold.InBlocks)
	for _, cidr := range plan.Excluded {
		if !slices.ContainsFunc(pool, cidr.Overlaps) {
			never[cidr] = true
		}
	}
	for _, h := range holds {
		if h.InBlocks() {
			continue
		}
		// A deleted route's partner can lie in a CIDR that the plan excludes whole.
		if !h.IfMasqueraded && h.Kind != cluster.HoldRouteless && !slices.Equal(h.To.Except, plan.Excluded) {
			maps.DeleteFunc(never, func(cidr netip.Prefix, _ bool) bool {
				_, excepted := slices.BinarySearchFunc(h.To.Except, cidr, netip.Prefix.Compare)
				return !excepted
			})
		}
	}
	for _, h := range holds {
		for i := 0; h.IfMasqueraded && i < len(h.To.Except); i++ {
			never[h.To.Except[i]] = true
		}
	}
	maps.DeleteFunc(never, func(cidr netip.Prefix, _ bool) bool {
		i, _ := slices.BinarySearchFunc(floating, cidr.Addr(), netip.Addr.Compare)
		hasFloating := i < len(floating) && cidr.Contains(floating[i])
		return hasFloating || slices.ContainsFunc(blocks, cidr.Overlaps)
	})
	return never
}

// heldCIDRs returns the destinations of some holds.
func heldCIDRs(holds []cluster.Hold, applies func(cluster.Hold) bool) []netip.Prefix {
	var targets []nf.Target
	for _, h := range holds {
		if applies(h) {
			targets = slices.Concat(targets, h.To.DefaultTargets, slices.Concat(h.To.Classes...))
		}
	}
	return nf.Cover(targets)
}

// catch adds the destinations of h to the class of each of its senders. Other pods may share that class, so the sender gets a
// new class. A class's name says what it consists of, and so stays the same when its destinations change.
func (c *Caught) catch(n Node, h cluster.Hold, neverCaught map[netip.Prefix]bool) {
	except := slices.DeleteFunc(slices.Clone(h.To.Except), func(p netip.Prefix) bool { return neverCaught[p] })
	widen := func(s Sender, part string, targets []nf.Target) Sender {
		if len(targets) == 0 {
			return s
		}
		wider := cmp.Or(s.Class, fmt.Sprint("IPv6:", n.Family == inet.IPv6)) + " " + holdName(h) + part
		if c.Classes[wider] == nil {
			c.Classes[wider] = slices.Concat(c.Classes[s.Class], withExceptions(targets, except))
		}
		s.Class = wider
		return s
	}
	for _, cidr := range h.From.UnknownIn {
		c.Ranges[cidr] = widen(c.Ranges[cidr], "", h.To.DefaultTargets)
	}
	if len(h.To.Sources) == 0 {
		for _, pod := range h.From.Pods {
			c.Pods[pod] = widen(c.Pods[pod], "", h.To.DefaultTargets)
		}
	}
	for i, pod := range h.To.Sources {
		part := fmt.Sprint(":", pod.Class)
		if h.Kind == "routes" { // the pod's routes, because the classes' numbers change with the pods
			part = ""
			for _, route := range n.Plan.Pods[i].Routes {
				part += ":" + n.Plan.Routes[route].Name
			}
		}
		c.Pods[pod.Addr] = widen(c.Pods[pod.Addr], part, h.To.Classes[pod.Class])
	}
}

// deleteUnusedClasses deletes the classes that only served to build wider ones.
func (c *Caught) deleteUnusedClasses() {
	used := map[string]bool{}
	for _, s := range c.Pods {
		used[s.Class] = true
	}
	for _, s := range c.Ranges {
		used[s.Class] = true
	}
	maps.DeleteFunc(c.Classes, func(name string, _ []nf.Target) bool { return !used[name] })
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

// awaitTrackedCopy lets a pod's packet pass that Cilium has exempted from conntrack. It comes again by Inlet, tracked.
func (b *builder) awaitTrackedCopy() nf.Rule {
	return nf.Rule{
		Match: nf.Match{State: nf.Untracked, NotMark: &toProxy, NotIn: b.Tunnel.Device, SrcSet: KnownPodSet}, Action: nf.Return{},
		Why: "the CNI has turned conntrack off: the packet comes again by the inlet, tracked",
	}
}

// AddInlets adapts a complete table of the agent to packets that come in by the inlets, and to Cilium's own rules.
func AddInlets(t *nf.Table, cfg tunnel.Config) {
	for i := range t.Chains {
		switch c := &t.Chains[i]; {
		case strings.HasPrefix(c.Name, toVIPPrefix): // a chain that marks a packet for a VIP
			c.Rules = slices.Insert(c.Rules, 0, nf.Rule{
				Match: nf.Match{Mark: &toProxy}, Count: Proxied, Action: nf.Drop{},
				Why: "Cilium's L7 proxy would connect from the node's IP",
			})
		case c.Name == hairpinSource: // the chain that masquerades hairpin connections
			// The chain's rule masquerades only connections to endpoints on this node. Add a copy for all endpoints.
			rule := c.Rules[0]
			rule.Match.DstSet, rule.Match.SrcSet, rule.Why = "", KnownPodSet, "the CNI would deliver any endpoint's reply past netfilter"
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
		{Match: nf.Match{In: cfg.Device, DstSet: KnownPodSet}, Action: track},
	}})
	t.Counters = append(t.Counters, Proxied)
	t.PrefilteredDevices = []string{Inlet, ResponseInlet} // gets them accept rules in the host firewall's FORWARD chain
}
