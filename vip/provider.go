package vip

import (
	"fmt"
	"net/netip"
	"slices"
)

// UnsafeError is a mover's reason for the answer Unsafe.
type UnsafeError struct{ error }

// Unsafef formats an UnsafeError.
func Unsafef(format string, args ...any) error { return UnsafeError{fmt.Errorf(format, args...)} }

// StrandsConnections returns the error about a cloud's stateful firewall that allows no partner inbound. Such a firewall
// has no state for the connections that a new holder takes over, so it drops the partner's packets until the pod sends.
func StrandsConnections(firewall string) error {
	return fmt.Errorf("%s would drop partners' packets after a failover: allow inbound TCP and UDP to ports 1024-65535 from the partners' CIDRs, "+
		"or accept that with the mover's --skip-firewall-check", firewall)
}

// CoversSourcePorts reports whether a firewall's range has all unprivileged ports that SNAT may choose.
func CoversSourcePorts(first, last int) bool { return first <= 1024 && last >= 65535 }

// HasPublic reports whether one of a firewall's CIDRs could contain a partner of the VIP.
func HasPublic(vip netip.Addr, cidrs []string) bool {
	return slices.ContainsFunc(cidrs, func(cidr string) bool {
		p, err := netip.ParsePrefix(cidr)
		return err == nil && p.Addr().Is4() == vip.Is4() && !p.Addr().IsPrivate()
	})
}
