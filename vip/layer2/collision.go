package layer2

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/uplink"
)

// This file finds VIPs that collide with the host's configuration: a VIP may be the host's own address or its router's, or
// other software may have left it on an interface.

// PrimaryAddrs returns those of addrs that this host needs for itself. If another host used one as a VIP, it would take this host
// off the network. It leaves out the following addresses, because they look like a VIP that other software has left behind:
//   - an address of lo,
//   - a secondary IPv4 address (IPv6 has no secondary addresses),
//   - a /32 or /128, unless it is the interface's first address of its family, or an IPv6 address that expires.
func (h *Host) PrimaryAddrs(addrs []netip.Addr) ([]netip.Addr, error) {
	all, err := h.addresses()
	if err != nil {
		return nil, err
	}
	// The loop below must see each interface's oldest address first. Sort the IPv6 addresses to the end, to reverse only them.
	slices.SortStableFunc(all, func(a, b address) int { return a.addr.BitLen() - b.addr.BitLen() })
	if six := slices.IndexFunc(all, func(a address) bool { return a.addr.Is6() }); six >= 0 {
		// The kernel lists the newest IPv6 address first (ipv6_link_dev_addr, net/ipv6/addrconf.c).
		slices.Reverse(all[six:])
	}
	lo, err := h.links.LinkByName("lo")
	if err != nil {
		return nil, fmt.Errorf("find lo: %w", err)
	}
	var own []netip.Addr
	hasEarlierAddr := map[onInterface]bool{} // interfaces on which an earlier address of the family was seen
	for _, a := range all {
		// Skip IPv6 link-local addresses, those of lo, those that failed duplicate address detection, and Sallyport's own.
		isLocal := (a.addr.Is6() && a.addr.IsLinkLocalUnicast()) || a.index == lo.Attrs().Index
		if isLocal || a.duplicate || h.addedBySallyport(a, addrs) {
			continue
		}
		of := onInterface{FamilyOf(a.addr), a.index}
		// An address is primary if it has a subnet. A /32 or /128 is primary too in two cases: it is the interface's first
		// address, as clouds assign it, or it is an IPv6 address that expires, as one from DHCPv6 does.
		isLeasedIPv6 := a.addr.Is6() && a.expires
		isPrimary := a.bits < a.addr.BitLen() || !hasEarlierAddr[of] || isLeasedIPv6
		if slices.Contains(addrs, a.addr) && !a.secondary && isPrimary {
			own = append(own, a.addr)
		}
		hasEarlierAddr[of] = true
	}
	return own, nil
}

type onInterface struct {
	family *Family
	index  int
}

// ForeignAddr is a VIP address that other software has put on an interface of this host.
type ForeignAddr struct {
	Addr      netip.Addr
	Bits      int
	Interface string
}

// ForeignAddrs returns those of addrs that another program put on this host. This host's packets to such an address are
// delivered locally, whoever holds the VIP.
func (h *Host) ForeignAddrs(addrs []netip.Addr) ([]ForeignAddr, error) {
	all, err := h.addresses()
	if err != nil {
		return nil, err
	}
	var left []ForeignAddr
	for _, a := range all {
		if !slices.Contains(addrs, a.addr) || a.duplicate || h.addedBySallyport(a, addrs) {
			continue
		}
		link, err := h.links.LinkByIndex(a.index)
		if err != nil {
			continue // the interface has gone, and the address with it
		}
		left = append(left, ForeignAddr{a.addr, a.bits, link.Attrs().Name})
	}
	return left, nil
}

// Routers returns the next hops of this host's default routes. It leaves out other routes, whose next hop may well be a
// VIP.
func (h *Host) Routers() (routers []netip.Addr, err error) {
	err = h.InNamespace(func() error {
		four, errFour := uplink.DefaultHops(inet.IPv4)
		six, errSix := uplink.DefaultHops(inet.IPv6)
		for _, hop := range append(four, six...) {
			if hop.Router.IsValid() {
				routers = append(routers, hop.Router)
			}
		}
		return errors.Join(errFour, errSix)
	})
	return routers, err
}
