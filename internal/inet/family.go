// Package inet names the two IP address families. The kernel keeps rules and routes for each family apart, so Sallyport
// builds and applies most of its state once for each.
package inet

import "net/netip"

// Family is an IP address family.
type Family uint8

// The zero Family is IPv4.
const (
	IPv4 Family = iota
	IPv6
)

// Families lists both families, in the order in which addresses sort.
var Families = [...]Family{IPv4, IPv6}

// FamilyOf returns the family of an address. The zero Addr counts as IPv4, and an IPv4-mapped address as IPv6.
func FamilyOf(a netip.Addr) Family {
	if a.Is6() {
		return IPv6
	}
	return IPv4
}

// Has reports whether the address is of this family.
func (f Family) Has(a netip.Addr) bool { return FamilyOf(a) == f }

// Other returns the family that f is not.
func (f Family) Other() Family {
	if f == IPv6 {
		return IPv4
	}
	return IPv6
}

// String returns "IPv4" or "IPv6".
func (f Family) String() string {
	if f == IPv6 {
		return "IPv6"
	}
	return "IPv4"
}

// Linux's numbers for the families (include/linux/socket.h).
const (
	afInet  = 2
	afInet6 = 10
)

// AF returns AF_INET or AF_INET6, as a netlink message has it.
func (f Family) AF() uint8 {
	if f == IPv6 {
		return afInet6
	}
	return afInet
}

// FamilyOfAF returns IPv6 for AF_INET6, and IPv4 for any other number.
func FamilyOfAF(af uint8) Family {
	if af == afInet6 {
		return IPv6
	}
	return IPv4
}
