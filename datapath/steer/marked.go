package steer

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// Marked describes the connections to which the agent can have given a ct mark. Other software, such as Podman and mesh
// VPNs, sets the same bits. So a ct mark counts only if it has one of the values, on a connection of one of the pods.
// All lists are sorted.
type Marked struct {
	// Values are the marks of current and former VIPs, and Ended.
	Values []uint32
	// Senders are the pods that are or were selected. A connection outlasts its pod's selection.
	Senders []netip.Addr
	// Callees and CalleeRanges have the pods that callbacks may reach. They are empty unless a route has had callbacks.
	// They then have all of the node's pods, because the agent does not know the Services' endpoints.
	Callees      []netip.Addr
	CalleeRanges []netip.Prefix
}

// The sets of a Marked.
const (
	senders = "senders"
	callees = "callees"
)

// With adds the connections that the rules of a plan mark.
func (m Marked) With(marks tunnel.Marks, plan cluster.Plan, vips []tunnel.PolicyRoute) Marked {
	m.Values = append(slices.Clone(m.Values), Ended(marks).Value)
	for _, v := range vips {
		m.Values = append(m.Values, v.Mark)
	}
	slices.Sort(m.Values)
	m.Values = slices.Compact(m.Values)
	var added []netip.Addr
	for i := range plan.Pods {
		if addr := plan.Pods[i].Addr; !m.IsSender(addr) {
			added = append(added, addr)
		}
	}
	if added != nil {
		m.Senders = cluster.SortedAddrs(slices.Concat(m.Senders, added))
	}
	return m
}

// IsSender reports whether the agent can have marked the connections from the address.
func (m Marked) IsSender(addr netip.Addr) bool {
	_, is := slices.BinarySearchFunc(m.Senders, addr, netip.Addr.Compare)
	return is
}

// IsCallee reports whether the agent can have marked the connections to the address, unless the host has DNATed them.
// A sender always counts, so that its replies on a forgotten callback cannot bypass the VIP.
func (m Marked) IsCallee(addr netip.Addr) bool {
	_, is := slices.BinarySearchFunc(m.Callees, addr, netip.Addr.Compare)
	return is || m.IsSender(addr) || slices.ContainsFunc(m.CalleeRanges, func(r netip.Prefix) bool { return r.Contains(addr) })
}

func (m Marked) sets(v6 bool) []nf.Set {
	ofFamily := func(addrs []netip.Addr) []netip.Addr {
		return slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return a.Is6() != v6 })
	}
	return []nf.Set{{Name: senders, Addrs: ofFamily(m.Senders)}, {Name: callees, Addrs: ofFamily(m.Callees)}}
}

// calleeRules returns the rules that send the packets to a callee, and those from a callee, to a chain each.
func (m Marked) calleeRules(v6 bool, toChain, fromChain string) (to, from []nf.Rule) {
	add := func(dst, src nf.Match) {
		to = append(to, nf.Rule{Match: dst, Action: nf.Goto{Chain: toChain}})
		from = append(from, nf.Rule{Match: src, Action: nf.Goto{Chain: fromChain}})
	}
	for _, set := range []string{callees, senders} {
		add(nf.Match{DstSet: set}, nf.Match{SrcSet: set})
	}
	for _, r := range m.CalleeRanges {
		if r.Addr().Is6() == v6 {
			add(nf.Match{DstNet: r}, nf.Match{SrcNet: r})
		}
	}
	return to, from
}
