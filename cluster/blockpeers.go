package cluster

import (
	"fmt"
	"net/netip"
	"slices"
)

// A block is a CIDR of further egress IPs that moves with a VIP. Each gateway and agent gets the blocks from its own --vip
// flag. This file lets them compare their blocks, and builds the Problems that report a difference.

// Encode encodes the blocks for the other gateways. Each item has the address length in bytes, the prefix length, the VIP and
// the block's first address.
func (b Blocks) Encode() (advert []byte) {
	for _, vip := range b.VIPs() {
		advert = slices.Concat(advert, []byte{byte(vip.BitLen() / 8), byte(b[vip].Bits())}, vip.AsSlice(), b[vip].Addr().AsSlice())
	}
	return advert
}

// DecodeBlocks parses the result of Blocks.Encode. It stops at the first item that is no block, which a later release may
// have added.
func DecodeBlocks(advert []byte) Blocks {
	blocks := Blocks{}
	for len(advert) > 0 && len(advert) >= 2+2*int(advert[0]) {
		size := int(advert[0])
		vip, _ := netip.AddrFromSlice(advert[2:][:size])
		first, _ := netip.AddrFromSlice(advert[2+size:][:size])
		block := netip.PrefixFrom(first, int(advert[1]))
		if !block.IsValid() {
			break
		}
		blocks[vip] = block
		advert = advert[2+2*size:]
	}
	return blocks
}

// usesAddrOnlyIn reports whether a route has an egress IP that is in block but not in other. Either may be the zero Prefix.
func (p Plan) usesAddrOnlyIn(block, other netip.Prefix) bool {
	return block != other && slices.ContainsFunc(p.Routes, func(r PlannedRoute) bool {
		return slices.ContainsFunc(r.EgressIPs(), func(a netip.Addr) bool { return block.Contains(a) && !other.Contains(a) })
	})
}

// CompareBlocks returns the Problem for a VIP whose block differs between this gateway and another. self and other are their
// names, and holder is the name of the VIP's holder. p has this gateway's block, and theirs is the other gateway's.
func (p Plan) CompareBlocks(vip netip.Addr, self, other, holder string, theirs netip.Prefix) Problem {
	own := p.Blocks[vip]
	describe := func(block netip.Prefix) string {
		if block.IsValid() {
			return "the block " + block.String()
		}
		return "no block"
	}
	kind := BlocksDiffer
	effect := ""
	fix := "give all gateways the same --vip"
	switch {
	case p.usesAddrOnlyIn(theirs, own):
		kind = BlockMissingHere
		effect = ", so " + self + " cannot serve some routes"
	case p.usesAddrOnlyIn(own, theirs) && other == holder:
		kind = BlockMissingOnHolder
		effect = ", so the holder " + other + " drops the traffic of some routes"
		fix = "move the VIP with `sallyport handover`, and " + fix
	case p.usesAddrOnlyIn(own, theirs):
		effect = ", so " + other + " cannot serve some routes"
	}
	message := fmt.Sprintf("gateway %s has %s and gateway %s has %s%s: %s", other, describe(theirs), self, describe(own),
		effect, fix)
	return kind.OnField(KindVIP.Named(vip.String()), "--vip", message).Harming(vip)
}

// SufficientBlocks tells which blocks an agent may be configured with for the VIP, and still work. While a change of the block's
// size is rolled out, agents have different blocks. Any block will do that contains all addresses in use. For example, if routes
// use 198.51.100.1 and 198.51.100.6, then 198.51.100.0/29 will do, and so will the /28 and each larger CIDR.
//
// It returns the hashes of those blocks (Blocks.ID). The largest block that it considers has hostBits host bits.
func (p Plan) SufficientBlocks(vip netip.Addr, hostBits int) (ids []uint16) {
	used := p.InBlock(vip)
	for n := 0; n <= hostBits && len(used) > 0; n++ {
		if block := netip.PrefixFrom(used[0], vip.BitLen()-n).Masked(); block.Contains(used[len(used)-1]) {
			ids = append(ids, Blocks{vip: block}.ID(vip))
		}
	}
	return ids
}

// AgentsWithoutBlock returns the Problem of an object whose pods are on nodes whose agents do not know the VIP's block.
func (p Plan) AgentsWithoutBlock(object Object, vip netip.Addr, nodes []string) Problem {
	return AgentLacksBlock.On(object, fmt.Sprintf(
		"the agent on Node %s does not know the block %s, so pods there cannot use its addresses: give the agent the gateways' --vip"+firewallAdvice,
		abbreviate(nodes), p.Blocks[vip]))
}
