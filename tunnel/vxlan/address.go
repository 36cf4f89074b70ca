package vxlan

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// deviceAddr is the tunnel device's address. On a device without one, even the loose reverse-path filter drops packets
// (net/ipv4/fib_frontend.c, __fib_validate_source). No software takes an address of 127.0.0.0/8 for the node's.
var deviceAddr = netip.MustParseAddr("127.83.0.3")

// addressChanges returns the requests that give the device its address, and remove any other. The new address is added
// first, because the device would lose its routes with its last address (fib_inetaddr_event).
//
// Releases up to 0.4.0 give the device a copy of the node's address instead, and restore it. A process therefore replaces
// such a copy only at its start. If the copy returns, the host's other program is of such a release.
func (a *Applier) addressChanges(addrs []address, dev link) (reqs []request) {
	want := address{addr: deviceAddr, bits: 32, index: dev.index}
	isCopy := func(ad address) bool {
		return ad.bits == 32 && slices.ContainsFunc(addrs, func(other address) bool { return other.addr == ad.addr && other.index != dev.index })
	}
	hasOne := false
	for _, ad := range addrs {
		switch {
		case ad.index != dev.index:
		case ad == want || (a.numbered && isCopy(ad)):
			hasOne = true
		default:
			reqs = append(reqs, changeAddress(unix.RTM_DELADDR, ad, fmt.Sprintf("remove %s/%d from %s", ad.addr, ad.bits, dev.name)))
		}
	}
	if !hasOne {
		reqs = slices.Insert(reqs, 0, changeAddress(unix.RTM_NEWADDR, want, fmt.Sprintf("add %s/32 on %s", deviceAddr, dev.name)))
	}
	return reqs
}

// endAlias begins the device's alias, in which the host's two programs tell each other the IPv4 tunnel end.
const endAlias = "tunnel end "

// recordEnd returns the request that puts the tunnel end into the alias. It leaves another address of this host there,
// which may be the other program's tunnel end.
func recordEnd(addrs []address, dev link, local netip.Addr) []request {
	if slices.ContainsFunc(addrs, func(ad address) bool { return ad.index != dev.index && dev.alias == endAlias+ad.addr.String() }) {
		return nil
	}
	return []request{setLink(dev.index, "set the alias of "+dev.name, attr(unix.IFLA_IFALIAS, []byte(endAlias+local.String())))}
}

// recordedEnd returns the IPv4 tunnel end that a program of any release has applied, or the zero Addr.
func (a *Applier) recordedEnd(dev link) (netip.Addr, error) {
	addrs, err := a.conn.addresses(unix.AF_INET, dev.index)
	for _, ad := range addrs {
		if ad.bits == 32 && ad.addr != deviceAddr {
			return ad.addr, err
		}
	}
	end, _ := netip.ParseAddr(strings.TrimPrefix(dev.alias, endAlias))
	return end, err
}
