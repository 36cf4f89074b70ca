package steer

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// Marked describes the connections to which the agent's rules can have given a ct mark. Other software, such as Podman and mesh
// VPNs, sets the same bits. So a ct mark is trusted only if it is one of Values, and the connection is from one of Senders or
// to one of Callees. All lists are sorted.
type Marked struct {
	// Values are the ct marks of current and former VIPs, and the mark of connections that are to be reset (see ResetMark).
	Values []uint32
	// Senders are the addresses of the pods that a route selects or has selected. Formerly selected pods count, because an open
	// connection keeps using its VIP.
	Senders []netip.Addr
	// Callees and CalleeRanges are the pod addresses and CIDRs that can receive callbacks, which are inbound connections
	// through a VIP. They are empty unless a route has had callbacks. They then cover all of the node's pods, because the agent
	// does not know the Services' endpoints.
	Callees      []netip.Addr
	CalleeRanges []netip.Prefix
}

// The names of the nftables sets for Senders and Callees.
const (
	senderSet = "senders"
	calleeSet = "callees"
)

// With returns a copy of m that also has the plan's selected pods, the ct marks of the VIPs, and ResetMark.
func (m Marked) With(marks tunnel.Marks, plan cluster.Plan, vips []tunnel.PolicyRoute) Marked {
	m.Values = append(slices.Clone(m.Values), ResetMark(marks).Value)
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

// IsCallee reports whether the agent can have marked inbound connections to the address. The caller must exclude the
// connections that this node has DNATed: they are not callbacks, because only the gateway DNATs a callback.
//
// An address in Senders always counts as a callee too. Such a pod may still have an inbound connection from a callback that the
// agent no longer knows of, and its replies must not bypass the VIP.
func (m Marked) IsCallee(addr netip.Addr) bool {
	_, is := slices.BinarySearchFunc(m.Callees, addr, netip.Addr.Compare)
	return is || m.IsSender(addr) || slices.ContainsFunc(m.CalleeRanges, func(r netip.Prefix) bool { return r.Contains(addr) })
}

// sets returns the nftables sets of the senders and the callees of one address family.
func (m Marked) sets(family inet.Family) []nf.Set {
	return []nf.Set{{Name: senderSet, Addrs: ofFamily(family, m.Senders)}, {Name: calleeSet, Addrs: ofFamily(family, m.Callees)}}
}

func ofFamily(family inet.Family, addrs []netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return !family.Has(a) })
}

// calleeRules returns two lists of rules. The first sends packets to an address for which IsCallee is true to toChain. The
// second sends packets from such an address to fromChain.
func (m Marked) calleeRules(family inet.Family, toChain, fromChain string) (to, from []nf.Rule) {
	add := func(dst, src nf.Match) {
		to = append(to, nf.Rule{Match: dst, Action: nf.Goto{Chain: toChain}})
		from = append(from, nf.Rule{Match: src, Action: nf.Goto{Chain: fromChain}})
	}
	for _, set := range []string{calleeSet, senderSet} {
		add(nf.Match{DstSet: set}, nf.Match{SrcSet: set})
	}
	for _, r := range m.CalleeRanges {
		if family.Has(r.Addr()) {
			add(nf.Match{DstNet: r}, nf.Match{SrcNet: r})
		}
	}
	return to, from
}
