package cluster

import (
	"net/netip"
	"slices"
)

// firstGlobalUnicast is where IPv6's global unicast addresses begin (RFC 4291, section 2.5.4).
var firstGlobalUnicast = netip.MustParseAddr("2000::")

// SampleAddr returns an address of the range that packets may be sent to, for asking a kernel about its routes.
func SampleAddr(p netip.Prefix) netip.Addr {
	switch {
	case p.IsSingleIP():
		return p.Addr()
	case p.Addr() == netip.IPv6Unspecified(): // the next address is ::1, the host itself
		return firstGlobalUnicast
	}
	return p.Addr().Next()
}

// Samples returns one or two addresses of the destination that lie far apart, and outside its exceptions if possible. Callers
// ask the kernel for the routes to them. A single sample could mislead, because that address may have a more specific route
// than the rest.
func (d Destination) Samples() []netip.Addr {
	whole := d.CIDR.Masked()
	samples := []netip.Addr{SampleAddr(whole)}
	// The second sample is from the upper half of the CIDR. A /3 or wider gets none, because its upper half may begin with
	// reserved or multicast addresses.
	if bits := whole.Bits(); bits > 3 && !whole.IsSingleIP() {
		upper := whole.Addr().AsSlice()
		upper[bits/8] |= 0x80 >> (bits % 8)
		addr, _ := netip.AddrFromSlice(upper)
		samples = append(samples, SampleAddr(netip.PrefixFrom(addr, bits+1)))
	}
	allowed := slices.DeleteFunc(slices.Clone(samples), func(a netip.Addr) bool { return !d.Contains(a) })
	if len(allowed) == 0 {
		return samples
	}
	return allowed
}
