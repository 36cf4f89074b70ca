package vip

import (
	"net/netip"
	"slices"
)

// sampleSize is how many addresses are probed at a time. It keeps the ARP frames that the probes cause below the usual rate
// limit of a switch's dynamic ARP inspection.
const sampleSize = 5

// BlockSampler chooses which addresses of a block (a CIDR of further egress IPs that moves with a VIP) the holder probes next.
// The holder pings its routers from them, and looks for other hosts that use them (package gateway/blocks). The sampler goes
// through the addresses in rotation, a few at a time. An address that has just come into use goes first.
type BlockSampler struct {
	used  []netip.Addr // the addresses in use at the last call of Next, sorted
	queue []netip.Addr // the same addresses, in the order in which they are probed
}

// Next returns the next addresses to probe out of used, which must be sorted. It adds suspect, an address whose last ping got no
// reply, if that is in use.
func (s *BlockSampler) Next(used []netip.Addr, suspect netip.Addr) (sample []netip.Addr) {
	if !slices.Equal(used, s.used) {
		added := slices.DeleteFunc(slices.Clone(used), func(a netip.Addr) bool { return inSorted(s.used, a) })
		s.queue = slices.Concat(added, slices.DeleteFunc(s.queue, func(a netip.Addr) bool { return !inSorted(used, a) }))
		s.used = used
	}
	n := min(sampleSize, len(s.queue))
	sample = slices.Clone(s.queue[:n])
	s.queue = append(s.queue[n:], sample...)
	if inSorted(used, suspect) && !slices.Contains(sample, suspect) {
		sample = append(sample, suspect)
	}
	return sample
}

func inSorted(addrs []netip.Addr, addr netip.Addr) bool {
	_, is := slices.BinarySearchFunc(addrs, addr, netip.Addr.Compare)
	return is
}
