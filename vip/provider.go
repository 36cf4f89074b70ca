package vip

import (
	"fmt"
	"net/netip"

	"github.com/sallyport/sallyport/internal/cidrs"
)

// This file has what the built-in movers (packages aws and hetzner) share. A mover is the helper program that reassigns a VIP
// to this host through a cloud's API.

// UnsafeError says why this host's packets could leave the cloud with another source than the VIP. The mover then exits with
// ExitUnsafe, which makes this gateway ineligible to hold the VIP.
type UnsafeError struct{ error }

// Unsafef formats an UnsafeError.
func Unsafef(format string, args ...any) error { return UnsafeError{fmt.Errorf(format, args...)} }

// APIError is the failure of a request to a cloud's API. It says nothing about the cloud's state.
type APIError struct{ Err error }

func (e APIError) Error() string { return e.Err.Error() }
func (e APIError) Unwrap() error { return e.Err }

// Warning is a mover's finding that does not change its answer.
type Warning struct{ error }

// Warningf formats a Warning.
func Warningf(format string, args ...any) error { return Warning{fmt.Errorf(format, args...)} }

// WarningPrefix begins the lines of a successful mover's output that the gateway logs.
const WarningPrefix = "warning: "

// NotPublic has the IPv4 ranges that are not on the internet (RFC 1918, RFC 6598, RFC 3927).
var NotPublic = []netip.Prefix{
	netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("172.16.0.0/12"), netip.MustParsePrefix("192.168.0.0/16"),
	netip.MustParsePrefix("100.64.0.0/10"), netip.MustParsePrefix("169.254.0.0/16"),
}

// IsPublic reports whether a host on the internet could have the address.
func IsPublic(addr netip.Addr) bool {
	if addr.Is6() {
		return !addr.IsPrivate() && !addr.IsLinkLocalUnicast()
	}
	return !cidrs.Contain(NotPublic, addr)
}

// CoversSourcePorts reports whether a firewall's range has all unprivileged ports that SNAT may choose.
func CoversSourcePorts(first, last int) bool { return first <= 1024 && last >= 65535 }

// CheckSources checks a cloud's stateful firewall. cidrs are the sources that the firewall allows to reach the SNAT ports.
// CheckSources returns an error if none of them can be a partner: none is public and of the VIP's family.
//
// Partners need such an inbound rule, because the firewall has no state for the connections that a new holder takes over. Without
// the rule, it drops the partner's packets until the pod sends one.
func CheckSources(vip netip.Addr, firewall string, cidrs []string) error {
	for _, cidr := range cidrs {
		if p, err := netip.ParsePrefix(cidr); err == nil && p.Addr().Is4() == vip.Is4() && IsPublic(p.Addr()) {
			return nil
		}
	}
	return fmt.Errorf("%s would drop partners' packets after a failover: allow inbound TCP and UDP to ports 1024-65535 from the partners' CIDRs, "+
		"or accept that with the mover's --skip-firewall-check", firewall)
}
