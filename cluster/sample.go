package cluster

import "net/netip"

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
