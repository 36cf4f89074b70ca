// Package cidrs searches short lists of CIDRs.
package cidrs

import (
	"net/netip"
	"slices"
)

// Contain reports whether one of the CIDRs contains the address.
func Contain(list []netip.Prefix, addr netip.Addr) bool {
	return slices.ContainsFunc(list, func(p netip.Prefix) bool { return p.Contains(addr) })
}
