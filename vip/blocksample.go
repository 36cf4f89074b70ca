package vip

import (
	"net/netip"
	"slices"
)

// sampleSize keeps the ARP frames that a sample causes below the usual limit of ARP inspection.
const sampleSize = 5

// BlockSampler chooses which addresses of a block of egress IPs to test next. It goes through them in rotation, and an address
// that has just come into use goes first.
type BlockSampler struct {
	used  []netip.Addr // sorted
	queue []netip.Addr
}

// Next returns some of the sorted addresses in use. It includes the suspect, if that is in use.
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
