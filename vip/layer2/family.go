package layer2

import (
	"errors"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// Family has the kernel's names and numbers for IPv4 or for IPv6.
type Family struct {
	Number     uint8 // AF_INET or AF_INET6
	NFT        wire.Family
	Neighbours string // the name of the neighbour table
}

// The families of addresses.
var (
	IPv4 = &Family{unix.AF_INET, wire.IPv4, "arp_cache"}
	IPv6 = &Family{unix.AF_INET6, wire.IPv6, "ndisc_cache"}
)

// ErrNoIPv6 says that the kernel was booted with IPv6 disabled.
var ErrNoIPv6 = errors.New("this host has no IPv6: remove ipv6.disable=1 from the kernel's command line, or give it no IPv6 VIP")

// FamilyOf returns the family of an address.
func FamilyOf(a netip.Addr) *Family {
	if a.Is4() {
		return IPv4
	}
	return IPv6
}

// Of returns the addresses that belong to the family.
func (f *Family) Of(addrs []netip.Addr) (own []netip.Addr) {
	for _, a := range addrs {
		if FamilyOf(a) == f {
			own = append(own, a)
		}
	}
	return own
}
