package vip

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"time"
)

// This file parses and checks the --vip options block=, onlink and pace=. A block (block=CIDR) is a range of further egress IPs
// that moves with its VIP. A block is "on-link" if neighbours resolve its addresses by ARP or NDP. The holder then announces
// them, pace= addresses per second.

const (
	// BlockHostBits limits a block to 4,096 addresses. The limit exists because the BPF fast path needs a map entry for each
	// address.
	BlockHostBits = 12
	// MaxBlocks is how many blocks fit into the datagram in which a gateway tells the other gateways its blocks.
	MaxBlocks = 32

	defaultPace = 1000 // announcements per second
	maxPace     = 100000
)

func (v *VIP) setBlock(value string) error {
	block, err := netip.ParsePrefix(value)
	first := block.Addr()
	minBits := v.Addr.BitLen() - BlockHostBits
	switch {
	case v.Block.IsValid():
		return errors.New("block= is given twice: a VIP carries one block, so add a VIP for the other")
	case err != nil || first.Is4In6():
		return fmt.Errorf("block=%q is not a CIDR: give one as in block=198.19.0.0/22", value)
	case first.Is4() != v.Addr.Is4():
		return fmt.Errorf("the VIP and block=%s are of two families: give both as IPv4 or both as IPv6", block)
	case block.Bits() < minBits:
		return fmt.Errorf("block=%s has more than %d addresses: give a /%d or a smaller part of it", block, 1<<BlockHostBits, minBits)
	case block != block.Masked():
		return fmt.Errorf("block=%s has bits set after its prefix length: write %s", block, block.Masked())
	case !first.IsGlobalUnicast() || block.Contains(limitedBroadcast):
		return fmt.Errorf("block=%s has no usable host addresses: give a CIDR of routable unicast addresses", block)
	}
	v.Block = block
	return nil
}

func (v *VIP) setPace(value string) error {
	pace, err := strconv.Atoi(value)
	switch {
	case v.Pace != 0:
		return errors.New("pace= is given twice: remove one of the two")
	case err != nil || pace < 1 || pace > maxPace:
		return fmt.Errorf("pace=%q: give the announcements per second, from 1 to %d", value, maxPace)
	}
	v.Pace = pace
	return nil
}

// checkBlockOptions returns an error if a block does not go with the VIP's other options.
func (v VIP) checkBlockOptions() error {
	switch {
	case v.Block.IsValid() && v.Cloud:
		return errors.New("a cloud VIP cannot carry a block, because a mover moves one address: give each egress IP as a VIP")
	case (v.OnLink || v.Pace != 0) && !v.Block.IsValid():
		return errors.New("onlink and pace= describe a block: add block=CIDR, or leave them out")
	case (v.OnLink || v.Pace != 0) && v.Routed:
		return errors.New("the block of a routed VIP is routed too, and is not announced by ARP or NDP: leave onlink and pace= out")
	}
	return nil
}

func (v VIP) formatBlock() (s string) {
	if v.Block.IsValid() {
		s = ",block=" + v.Block.String()
	}
	if v.OnLink {
		s += ",onlink"
	}
	if v.Pace != 0 {
		s += ",pace=" + strconv.Itoa(v.Pace)
	}
	return s
}

// checkBlocks returns an error for each block that overlaps another, or contains an address of a --vip.
func checkBlocks(vips []VIP) (errs []error) {
	for i, v := range vips {
		for j, other := range vips {
			if j < i && v.Block.Overlaps(other.Block) {
				errs = append(errs, fmt.Errorf("--vip %q: the block overlaps %s of VIP %s: give each VIP its own addresses",
					v, other.Block, other.Addr))
			}
			addrs := append(other.Addrs(), other.Gateway)
			if k := slices.IndexFunc(addrs, v.Block.Contains); k >= 0 {
				errs = append(errs, fmt.Errorf("--vip %q: the block contains %s: VIPs, via= and gateway= must be outside all blocks",
					v, addrs[k]))
				break
			}
		}
	}
	if n := len(Blocks(vips)); n > MaxBlocks {
		errs = append(errs, fmt.Errorf("--vip: %d blocks are more than %d: give fewer and larger ones", n, MaxBlocks))
	}
	return errs
}

// CheckBlock returns an error if the block conflicts with the addresses or subnets of a host's interfaces. taken are the
// host's node IP and its routers.
func (v VIP) CheckBlock(ifaces []Interface, taken []netip.Addr) error {
	// Resolve fills in the VIP's interface. If there is none, that is reported elsewhere.
	resolved, _ := Resolve(v, ifaces)
	for _, i := range ifaces {
		for _, p := range i.Prefixes {
			switch {
			// A /32 or /128 is no conflict: it may be a former VIP that a killed gateway has left.
			case p.IsSingleIP():
			case v.Block.Contains(p.Addr()):
				return fmt.Errorf("--vip %q: the block contains %s, this host's address on %s: choose unused addresses", v, p.Addr(), i.Name)
			case v.Block.Overlaps(p) && resolved.Interface != "" && !resolved.BlockIsOnLink(ifaces):
				return fmt.Errorf("--vip %q: the block is in the subnet of %s (%s), but the VIP is not announced there: give the block to a VIP on %[2]s, or choose another block", v, i.Name, p)
			}
		}
	}
	if i := slices.IndexFunc(taken, v.Block.Contains); i >= 0 {
		return fmt.Errorf("--vip %q: the block contains %s, which this host or its router uses: choose unused addresses", v, taken[i])
	}
	return nil
}

// BlockIsOnLink reports whether neighbours look for the block's addresses by ARP or NDP. That is so if the block overlaps a
// subnet of the VIP's interface, or if the option onlink says so. v.Interface must be set (see Resolve).
func (v VIP) BlockIsOnLink(ifaces []Interface) bool {
	return v.OnLink || slices.ContainsFunc(ifaces, func(i Interface) bool {
		return i.Name == v.Interface && slices.ContainsFunc(i.Prefixes, v.Block.Overlaps)
	})
}

// BlockLinks returns the interface of each VIP whose block is on the link.
func BlockLinks(vips []VIP, ifaces []Interface) map[netip.Addr]string {
	links := map[netip.Addr]string{}
	for _, v := range vips {
		if resolved, err := Resolve(v, ifaces); err == nil && resolved.BlockIsOnLink(ifaces) {
			links[v.Addr] = resolved.Interface
		}
	}
	return links
}

// AnnounceDuration returns how long the announcements of n addresses of an on-link block take.
func (v VIP) AnnounceDuration(n int) time.Duration {
	return time.Duration(n) * time.Second / time.Duration(cmp.Or(v.Pace, defaultPace))
}

// Blocks returns the block of each VIP that has one.
func Blocks(vips []VIP) map[netip.Addr]netip.Prefix {
	blocks := map[netip.Addr]netip.Prefix{}
	for _, v := range vips {
		if v.Block.IsValid() {
			blocks[v.Addr] = v.Block
		}
	}
	return blocks
}
