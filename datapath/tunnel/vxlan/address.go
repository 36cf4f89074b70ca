package vxlan

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// deviceAddr is the tunnel device's address. On a device without one, even the loose reverse-path filter drops packets
// (net/ipv4/fib_frontend.c, __fib_validate_source). The address is in 127.0.0.0/8, so that no software mistakes it for the
// node's IP.
var deviceAddr = netip.MustParseAddr("127.83.0.3")

// addressChanges returns the requests that give the device its address, and remove any other. The new address is added
// first, because the device would lose its routes with its last address (fib_inetaddr_event).
func addressChanges(addrs []address, dev link) (reqs []request) {
	want := address{addr: deviceAddr, bits: 32, index: dev.index}
	hasWanted := false
	for _, ad := range addrs {
		switch {
		case ad.index != dev.index:
		case ad == want:
			hasWanted = true
		default:
			reqs = append(reqs, changeAddress(unix.RTM_DELADDR, ad, fmt.Sprintf("remove %s/%d from %s", ad.addr, ad.bits, dev.name)))
		}
	}
	if !hasWanted {
		reqs = slices.Insert(reqs, 0, changeAddress(unix.RTM_NEWADDR, want, fmt.Sprintf("add %s/32 on %s", deviceAddr, dev.name)))
	}
	return reqs
}

// localAddrAliasPrefix begins the device's alias (IFLA_IFALIAS), as in "tunnel end 192.0.2.1". The address is the host's own IPv4
// end of the tunnel, the source of outer packets. A host's agent and gateway record it there, so that each can read the other's.
const localAddrAliasPrefix = "tunnel end "

// recordLocalAddr returns the request that writes the local tunnel address into the device's alias. It returns none if the alias
// has an address that this host still has, because the host's other process, agent or gateway, may use that address.
func recordLocalAddr(addrs []address, dev link, local netip.Addr) []request {
	if slices.ContainsFunc(addrs, func(ad address) bool {
		return ad.index != dev.index && dev.alias == localAddrAliasPrefix+ad.addr.String()
	}) {
		return nil
	}
	alias := attr(unix.IFLA_IFALIAS, []byte(localAddrAliasPrefix+local.String()))
	return []request{setLink(dev.index, "set the alias of "+dev.name, alias)}
}

// recordedLocalAddr returns the IPv4 tunnel address from the device's alias, or the zero Addr.
func recordedLocalAddr(dev link) netip.Addr {
	end, _ := netip.ParseAddr(strings.TrimPrefix(dev.alias, localAddrAliasPrefix))
	return end
}
