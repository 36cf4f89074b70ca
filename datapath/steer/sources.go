package steer

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/rootonly"
	"github.com/sallyport/sallyport/datapath/tunnel"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// The other rules trust three kinds of source address: a selected pod's, a node's and an egress IP. A pod with NET_RAW can send
// with any of them. This file makes each count only from the interface that the node's routes to it use. Package agent/podports
// tells the pods of one bridge apart.
//
// A failed reverse path lookup alone is no evidence: a node with two networks may get another host's packets on either. So the
// packet must also come from a pod, or claim the address of a pod that is attached to this node. Packets that Sallyport does not
// act on are not checked, because a router pod or a transparent proxy rightly sends with other hosts' addresses.

// ForgedSource counts the packets that have a trusted source address, and came in by another interface than that address's.
const ForgedSource = "forged_source"

// VIPSet is the set of the VIPs that no pod and no user may send from.
const VIPSet = "egress_ips"

// Wiring is how pods are attached to the node.
type Wiring struct {
	// PodInterfaces are the indexes of the interfaces behind which there are only pods.
	PodInterfaces []int
	// Attached are the selected pods that have a host route, or are on one of the node's bridges. With Cilium there may be none,
	// because its packets do not come in by the route's interface. Cilium checks their sources itself.
	Attached []netip.Addr
}

// CheckSources adds the checks of source addresses to a complete table of the agent, and keeps the node's unprivileged users from
// Sallyport's ports. plan has only the table's address family.
func CheckSources(t *nf.Table, cfg tunnel.Config, holderAPIPort uint16, plan cluster.Plan, wiring Wiring) {
	const podInterfaces, attached = "pod-interfaces", "attached"
	t.InterfaceSets = append(t.InterfaceSets, nf.InterfaceSet{Name: podInterfaces, Indexes: wiring.PodInterfaces})
	t.Sets = append(t.Sets,
		nf.Set{Name: attached, Addrs: ofFamily(t.Family, wiring.Attached)},
		nf.Set{Name: VIPSet, Addrs: plan.VIPs},
	)
	egressIPs := rootonly.FromBlocks(plan.Blocks, t.Family)
	egressIPs = append(egressIPs, fromSet(t, VIPSet, nf.Match{}))

	forged := func(m nf.Match, why string) nf.Rule {
		m.WrongInterface = true
		return nf.Rule{Match: m, Count: ForgedSource, Action: nf.Drop{}, Why: why}
	}
	fromPod := func(m nf.Match, why string) nf.Rule {
		m.InSet = podInterfaces
		return forged(m, why)
	}
	const asNode, asPod = "a pod sends as a node or a holder", "the source is another interface's pod"
	toTunnel := nf.Match{Protocol: nf.Protocols{"udp"}, DstPort: cfg.Port}
	ourPorts := []nf.Match{toTunnel}
	if holderAPIPort != 0 {
		ourPorts = append(ourPorts, nf.Match{Protocol: nf.Protocols{"tcp"}, DstPort: holderAPIPort})
	}
	var everyPacket []nf.Rule
	for _, toPort := range ourPorts {
		everyPacket = append(everyPacket, fromPod(fromSet(t, tunnelEndSet, toPort), asNode))
		// The receiver's view may have a node that this one lacks, so packets to a node or a VIP are checked whatever their source.
		toPort.DstSet = tunnelEndSet
		everyPacket = append(everyPacket, fromPod(toPort, asNode))
	}
	for _, m := range egressIPs {
		everyPacket = append(everyPacket, fromPod(m, "a pod sends with an egress IP"))
	}
	asAttached := forged(nf.Match{SrcSet: attached, NotIn: Inlet}, asPod)

	// Only chains of the prerouting hook can have these rules: see nf.Match.WrongInterface.
	var checked []nf.Chain
	for i := range t.Chains {
		switch c := &t.Chains[i]; {
		case c.Hook == nf.PreroutingTranslated: // after DNAT, so that no Service hides a port
			if pinned := slices.IndexFunc(c.Rules, sendsToPinnedVIP); pinned >= 0 {
				checked = checkFirst(&c.Rules[pinned], asAttached)
			}
			c.Rules = slices.Concat(everyPacket, c.Rules)
		case pinsToVIP(*c):
			c.Rules = slices.Insert(c.Rules, 0, asAttached, fromPod(nf.Match{}, asPod))
		}
	}
	t.Chains = append(t.Chains, checked...)

	// A gateway on this host guards the egress IPs that the host has. One that the host has by mistake must keep working.
	for i := range egressIPs {
		egressIPs[i].SrcNotLocal = true
	}
	rootonly.Config{TunnelPort: cfg.Port, HolderAPIPort: holderAPIPort, NodeSet: nodeSet, EgressIPs: egressIPs}.AddTo(t)
}

// sendsToPinnedVIP reports whether the rule steers a packet by its connection's ct mark.
func sendsToPinnedVIP(r nf.Rule) bool {
	_, is := r.Action.(nf.GotoByConnMark)
	return is
}

// checkFirst puts a check between a rule for which sendsToPinnedVIP is true and each chain that it leads to, and returns the
// chains in between. Other hooks use the same targets, so those cannot have the check.
func checkFirst(r *nf.Rule, check nf.Rule) (chains []nf.Chain) {
	byConnMark, _ := r.Action.(nf.GotoByConnMark)
	targets := byConnMark.To
	byConnMark.To = map[uint32]string{}
	for _, mark := range slices.Sorted(maps.Keys(targets)) {
		byConnMark.To[mark] = "check-" + targets[mark]
		chains = append(chains, nf.Chain{Name: byConnMark.To[mark], Rules: []nf.Rule{check, {Action: nf.Goto{Chain: targets[mark]}}}})
	}
	r.Action = byConnMark
	return chains
}

// pinsToVIP reports whether the chain gives a pod's new connection its VIP.
func pinsToVIP(c nf.Chain) bool {
	name, found := strings.CutPrefix(c.Name, toVIPPrefix)
	_, err := netip.ParseAddr(name)
	return found && err == nil
}

// fromSet restricts m to the sources in one of the table's sets. It also gives m the longest prefix that contains the set, because
// the kernel compares a prefix without a function call. For most packets the rule ends there.
func fromSet(t *nf.Table, name string, m nf.Match) nf.Match {
	m.SrcSet = name
	for _, a := range t.Sets[slices.IndexFunc(t.Sets, func(s nf.Set) bool { return s.Name == name })].Addrs {
		if !t.Family.Has(a) {
			continue
		}
		if !m.SrcNet.IsValid() {
			m.SrcNet = netip.PrefixFrom(a, a.BitLen())
		}
		for !m.SrcNet.Contains(a) && m.SrcNet.Bits() > 0 {
			m.SrcNet = netip.PrefixFrom(m.SrcNet.Addr(), m.SrcNet.Bits()-1).Masked()
		}
	}
	return m
}
