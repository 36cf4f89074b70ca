package relay

import (
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/vip"
)

// A block is a CIDR of further egress IPs that moves with a VIP. When a gateway that does not hold the VIP gets packets for the
// block, it relays them to the holder like the VIP's own: at the same times, and to the MAC that ARP or NDP finds for the VIP.

// toBlock matches the packets to the block that are addressed to this host's MAC.
func toBlock(block netip.Prefix) wire.Statement {
	ip := wire.IP(inet.FamilyOf(block.Addr()))
	return wire.All(wire.PacketType.Is(wire.Byte(unix.PACKET_HOST)), wire.EtherTypeIs(ip), ip.Dst().Within(block))
}

// relayBlock adds the rule that forwards the packets of e's block, if it has one, to the next holder during a handover.
func (f *familyRelay) relayBlock(tx *wire.Transaction, chain string, e movingAddr) {
	if block, has := vip.Blocks(f.vips)[e.Addr]; has {
		// The set has the VIPs that this host is handing over. It does not have their blocks' addresses, so Constant makes
		// the rule look up the VIP instead of the packet's destination.
		leaving := f.addrSet(leavingSet).Has(f.family.NFT.Dst().Constant(e.Addr))
		tx.AddRule(f.table(), chain, "", toBlock(block), leaving, wire.Count(relayedCounter), wire.Forward(e.Addr, e.Index))
	}
}

// relayBlocks adds the rules for the blocks of routed (BGP or cloud) VIPs to a base chain. kind says where that chain's packets
// come from: fromNetwork, or fromSegment for the VXLAN network between the gateways.
func (l Layout) relayBlocks(r rules, chain, kind string) {
	for _, v := range l.VIPs {
		if !v.Block.IsValid() {
			continue
		}
		toHolder := wire.All(wire.Count(v.name(sent)), wire.Forward(v.Addr, l.SegmentIndex))
		// Relay while this host is about to remove the VIP, and while it does not have the VIP. Count what other gateways relay
		// here.
		r.add(chain, toBlock(v.Block), leavingSetOf(v.Addr).Has(v.ip().Dst().Constant(v.Addr)), toHolder)
		r.add(chain, toBlock(v.Block), l.lacks(v), toHolder)
		if kind == fromSegment {
			r.add(chain, toBlock(v.Block), wire.Count(v.name(received)))
		}
	}
}
