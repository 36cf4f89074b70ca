package relay

import (
	"maps"
	"net/netip"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/vip"
)

// A cloud delivers a VIP's packets to one gateway, and accepts packets from the VIP only from that gateway. After a failover it
// takes seconds to switch to the new holder. Until then, the rules in this file make the old gateway relay for the holder, in
// both directions. The holder does not know which gateway the cloud accepts, so it sends a copy of its packets to each. The
// cloud's source check then passes only one of them:
//
//	in:   partner → the gateway to which the cloud delivers → segment → holder
//	out:  holder ┬→ its own uplink → partner
//	             └→ segment → each other gateway → its uplink → partner
//
// The segment is the VXLAN network between the gateways and nodes. Some clouds map the VIP 1:1 to a private address of the
// gateway, its anchor. Each gateway then rewrites the packets to and from its own anchor.

// Two kinds of packet reach a gateway over the segment: nodes' own packets, and partners' packets that another gateway has
// relayed. To tell them apart, a relayed packet's source MAC begins with the byte relayedMAC. Inside a host, it is "tagged"
// instead: its skb priority is relayedPriority, because no bit of the fwmark is free on every host.
const (
	relayedPriority = 0x5353_0001
	relayedMAC      = 0x06
)

var (
	isTagged    = wire.Priority.Is(wire.Native(relayedPriority))
	isNotTagged = wire.Priority.IsNot(wire.Native(relayedPriority))
	tag         = wire.Priority.SetTo(wire.Value(wire.Native(relayedPriority)))
	untag       = wire.Priority.SetTo(wire.Value(wire.Native(0)))
)

const dhcpClientPort = 68

// nodesOf returns the nftables map from a node's address to its MAC on the segment.
func nodesOf(ip wire.Family) wire.Set {
	set := setOf("nodes", ip)
	set.Value = []wire.Type{wire.MACType}
	return set
}

func (l Layout) addNodes(tx *wire.Transaction) {
	elements := map[wire.Family][]wire.Element{}
	for _, a := range slices.SortedFunc(maps.Keys(l.Nodes), netip.Addr.Compare) {
		family := wire.IP(inet.FamilyOf(a))
		elements[family] = append(elements[family], wire.Element{Key: wire.Addr(a), Data: wire.MAC(l.Nodes[a])})
	}
	for _, ip := range []wire.Family{wire.IPv4, wire.IPv6} {
		tx.AddSet(routedRelayTable, nodesOf(ip))
		tx.AddElements(routedRelayTable, nodesOf(ip), elements[ip]...)
		addrs := setOf("node-addresses", ip) // Linux 6.1 cannot test whether a map has a key
		tx.AddSet(routedRelayTable, addrs)
		for _, e := range elements[ip] {
			tx.AddElements(routedRelayTable, addrs, wire.Element{Key: e.Key})
		}
	}
}

// relayInboundInCloud fills the chains for the packets to a cloud VIP. On the segment their destination is the VIP, not an
// anchor. unlessHolder adds rules that apply a statement if this host does not have the VIP, or is handing it over.
func (l Layout) relayInboundInCloud(r rules, v Routed, unlessHolder func(chain string, then wire.Statement)) {
	// network and segment are the chains for the packets that arrive from the cloud's network and from the segment.
	network, segment, ip, anchored := v.name(fromNetwork), v.name(fromSegment), wire.EtherTypeIs(v.ip()), v.Anchor.IsValid()
	// The chain fromPartner tags a partner's packet, and passes it to the chain v.name(sent), which forwards it to the holder.
	// v.name gives the VIP's chain or counter of a kind, such as "sent-192.0.2.10".
	fromPartner := r.chain(v.name("of-partner"), wire.Hook{})
	if anchored {
		r.add(fromPartner, ip, wire.RewriteQuotedSrc(v.Anchor, v.Addr)) // the packet quoted in an ICMP error
		// Leave DHCP replies alone: the anchor may be its interface's only address, and its lease must be renewed.
		r.add(network, toPort(unix.IPPROTO_UDP, dhcpClientPort), wire.Return)
		// The rules of unlessHolder test the destination address, and expect the VIP there. On the holder, a later rule restores
		// the anchor.
		r.add(network, ip, wire.RewriteDst(v.Addr))
	} else {
		// Real nodes send their tunnel packets over the segment. One that arrives from the network with a node's source address
		// is forged.
		r.add(network, ip, toPort(unix.IPPROTO_UDP, l.TunnelPort), setOf("node-addresses", v.ip()).Has(v.ip().Src()), wire.Drop)
	}
	r.add(fromPartner, tag, wire.Goto(v.name(sent)))
	l.dropStandbyHealthChecks(r, network, v)
	unlessHolder(network, wire.Goto(fromPartner))

	// Now the packets from the segment. If this host is not the holder, it passes them on, and a relayed one is tagged again.
	relayed := wire.SrcMAC.Masked("\xff\x00\x00\x00\x00\x00").Is(string([]byte{relayedMAC, 5: 0}))
	unlessHolder(segment, wire.All(relayed, wire.Goto(fromPartner)))
	unlessHolder(segment, wire.Goto(v.name(sent)))
	// Packets reach the remaining rules only on the holder. It counts the relayed ones. If it has an anchor, it addresses them to
	// that anchor, and also undoes the rewrite above for the packets from the network.
	r.add(segment, relayed, v.cameByTheCloud(), wire.Count(v.name(received)))
	if anchored {
		r.add(network, ip, wire.RewriteDst(v.Anchor))
		r.add(segment, ip, relayed, wire.RewriteQuotedSrc(v.Addr, v.Anchor))
		r.add(segment, ip, relayed, wire.RewriteDst(v.Anchor))
	}
}

// cameByTheCloud selects the relayed packets that the holder counts. The count shows whether the cloud still delivers the VIP to
// another gateway. For a public VIP with an anchor, only packets from public addresses count. Hosts in the cloud's own network,
// such as a monitoring system, reach every gateway's anchor directly, so their packets prove nothing. For any other VIP the
// result is nil, which matches all packets.
func (v Routed) cameByTheCloud() wire.Statement {
	if !v.Anchor.IsValid() || !vip.IsPublic(v.Addr) {
		return nil
	}
	match := wire.EtherTypeIs(v.ip())
	for _, cidr := range vip.NotPublic {
		match = wire.All(match, v.ip().Src().NotWithin(cidr))
	}
	return match
}

// relayOutbound adds the rules for the packets from cloud VIPs. The rules need not check the lease, because the fence (package
// fence) has already dropped such packets on a host without it. segmentIn is the base chain at the segment's ingress.
func (l Layout) relayOutbound(r rules, segmentIn string) {
	egress, ownMAC := wire.Filter(unix.NF_NETDEV_EGRESS, 0), wire.Value(wire.MAC(l.MAC))
	segmentOut := r.chain("segment-out", egress.On(l.Device))
	// A relayed packet leaves for the segment: replace its tag by the source MAC that says the same.
	r.add(segmentOut, isTagged, untag, wire.SrcMAC.SetTo(wire.Value(string([]byte{relayedMAC})+wire.MAC(l.MAC[1:]))), wire.Return)
	// A copy of an outgoing packet still has the uplink's Ethernet header. Address it to all gateways.
	toAllGateways := wire.DstMAC.SetTo(wire.Value(wire.MAC(l.AllGateways)))
	r.add(segmentOut, wire.SrcMAC.IsNot(wire.MAC(l.MAC)), wire.SrcMAC.SetTo(ownMAC), toAllGateways)

	for i, iface := range l.Underlays { // the host's interfaces to the cloud's network
		out := r.chain("out"+strconv.Itoa(i), egress.On(iface))
		r.add(out, isTagged, untag, wire.Return) // sendCopies tags the holder's copies too, so that they are not copied again
		for _, ip := range []wire.Family{wire.IPv4, wire.IPv6} {
			// Collect three lists of source addresses:
			//   - vips: all cloud VIPs.
			//   - copied: the SNAT addresses whose packets are copied to the other gateways. These belong to the VIPs whose next
			//     hop to the partners (v.Exit) is on iface.
			//   - otherAnchors: the anchors that are on other interfaces than iface.
			var vips, copied, otherAnchors []string
			for _, v := range l.VIPs {
				if v.Cloud && v.ip() == ip {
					vips = append(vips, wire.Addr(v.Addr))
				}
				if v.Exit != nil && v.Exit.Interface == iface && v.ip() == ip {
					copied = append(copied, wire.Addr(v.Source()))
				}
				if v.Anchor.IsValid() && v.Uplink != iface && v.ip() == ip {
					otherAnchors = append(otherAnchors, wire.Addr(v.Anchor))
					v.redirectICMP(r, out)
				}
			}
			// Drop packets from an anchor that leave by the wrong interface. Only the anchor's own interface is known to lead
			// to the cloud's 1:1 mapping, and this one may lead to a NAT gateway. wire.Untagged is about VLAN tags: it skips
			// the frames of iface's VLANs.
			if len(otherAnchors) > 0 {
				r.add(out, wire.EtherTypeIs(ip), ip.Src().OneOf(otherAnchors...), wire.Untagged, wire.Drop)
			}
			// The cloud would drop packets from a VIP to a node, so send them over the segment.
			if len(vips) > 0 {
				toNode := wire.DstMAC.SetTo(nodesOf(ip).At(ip.Dst()))
				if slices.Contains(l.Headerless, iface) { // iface has no Ethernet headers
					r.add(out, wire.EtherTypeIs(ip), ip.Src().OneOf(vips...), setOf("node-addresses", ip).Has(ip.Dst()), l.forwardWithHeader(ip))
					r.add(segmentOut, wire.EtherTypeIs(ip), ip.Src().OneOf(vips...), toNode)
				} else {
					r.add(out, wire.EtherTypeIs(ip), ip.Src().OneOf(vips...), toNode, wire.SrcMAC.SetTo(ownMAC), wire.Send(l.SegmentIndex))
				}
			}
			// Copy to the other gateways, if there are any, until the VIP is "settled": the cloud delivers it to this holder.
			if len(copied) > 0 && !l.NoOtherGateway {
				isUnsettled := setOf("settled", ip).Lacks(ip.Src())
				r.add(out, wire.EtherTypeIs(ip), ip.Src().OneOf(copied...), isUnsettled, wire.SendCopy(l.SegmentIndex))
			}
		}
	}
	for _, v := range l.VIPs {
		if v.Exit != nil {
			l.sendCopies(r, segmentIn, v)
		}
	}
}

// forwardWithHeader passes a packet without an Ethernet header to the segment. Only a neighbour entry can add that header. The
// entry of the broadcast or all-nodes address needs no ARP or NDP, and a rule on the segment then writes the node's MAC.
func (l Layout) forwardWithHeader(ip wire.Family) wire.Statement {
	if ip == wire.IPv6 {
		return wire.Forward(netip.IPv6LinkLocalAllNodes(), l.SegmentIndex)
	}
	return wire.Forward(netip.AddrFrom4([4]byte{255, 255, 255, 255}), l.SegmentIndex)
}

// redirectICMP sends the host's own ICMP from an anchor, such as "fragmentation needed", out by the anchor's interface.
// No ip rule can do that: an error gets the anchor as its source only after it was routed.
func (v Routed) redirectICMP(r rules, chain string) {
	if v.Exit != nil {
		fromAnchor := v.ip().Src().Is(wire.Addr(v.Anchor))
		r.add(chain, wire.EtherTypeIs(v.ip()), fromAnchor, wire.Protocol.Is(wire.Byte(unix.IPPROTO_ICMP)), wire.Untagged,
			wire.Forward(v.Exit.Router, v.Exit.Index))
	}
}

// sendCopies adds the rules for the holder's copies. They arrive over the segment, and this host sends them on by its own uplink.
func (l Layout) sendCopies(r rules, segmentIn string, v Routed) {
	chain, ip := r.chain(v.name(outbound), wire.Hook{}), v.ip()
	isCopy := wire.All(wire.DstMAC.Is(wire.MAC(l.AllGateways)), wire.EtherTypeIs(ip))
	if !v.Anchor.IsValid() {
		r.add(segmentIn, isCopy, ip.Src().Is(wire.Addr(v.Addr)), wire.Goto(chain))
	} else {
		// The copy's source is the holder's anchor, which this host replaces with its own. The holder cannot rewrite it,
		// because older kernels miscalculate checksums at the egress hook.
		for _, anchors := range v.AnchorRanges {
			r.add(segmentIn, isCopy, ip.Src().Within(anchors), wire.Goto(chain))
			r.add(chain, wire.EtherTypeIs(ip), wire.RewriteQuotedDst(anchors, v.Anchor))
		}
		// The holder's DHCP requests also come from its anchor, and must not go out as this host's.
		r.add(chain, wire.Protocol.Is(wire.Byte(unix.IPPROTO_UDP)), wire.SrcPort.Is(wire.Big16(dhcpClientPort)), wire.Drop)
		r.add(chain, wire.EtherTypeIs(ip), wire.RewriteSrc(v.Anchor))
	}
	r.add(chain, wire.Count(v.name(outbound)), tag, wire.Forward(v.Exit.Router, v.Exit.Index))
}
