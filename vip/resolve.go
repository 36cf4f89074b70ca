package vip

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/internal/cidrs"
)

// Interface is one interface of a host with its own addresses and their subnets.
type Interface struct {
	Name     string
	Prefixes []netip.Prefix
}

// Resolve fills in the interfaces that v does not name. It picks the interface whose subnet contains the address; as in
// routing, the longest prefix wins. A named interface must exist, but its subnet need not contain the address: a layer 2 network
// may carry a VIP although its hosts have no addresses in that subnet.
func Resolve(v VIP, ifaces []Interface) (VIP, error) {
	if v.Routed { // it moves by BGP or a cloud's API, and needs no subnet
		return v, checkRouted(v, ifaces)
	}
	var err error
	if v.Interface, err = interfaceFor(v.Addr, v.Interface, ifaces); err != nil {
		return VIP{}, fmt.Errorf("--vip %q: %w", v, err)
	}
	if v.Via.IsValid() { // the VIP has a second address, to which nodes send their tunnel packets
		if v.ViaInterface, err = interfaceFor(v.Via, v.ViaInterface, ifaces); err != nil {
			return VIP{}, fmt.Errorf("--vip %q: via: %w", v, err)
		}
	}
	return v, nil
}

// LacksSubnet reports whether the VIP's named interface has subnets of its family, and none of them contains the VIP.
func (v VIP) LacksSubnet(ifaces []Interface) (lacks bool) {
	for _, i := range ifaces {
		for _, p := range i.Prefixes {
			isSubnetOfFamily := !p.IsSingleIP() && p.Addr().IsGlobalUnicast() && p.Addr().Is6() == v.Addr.Is6()
			switch {
			case v.Routed || i.Name != v.Interface || !isSubnetOfFamily:
				// The VIP needs no subnet, or p is no subnet of the VIP's interface and family.
			case p.Contains(v.Addr):
				return false
			default:
				lacks = true
			}
		}
	}
	return lacks
}

// MayBeElsewhere reports whether the VIP seems to belong to a network that only other gateways are on. That takes three things:
//   - The VIP is not limited to certain nodes (by the option node= of --vip).
//   - This host is not in the VIP's subnet.
//   - At least one gateway is outside all of this host's subnets.
//
// It proves nothing, because one layer 2 network may carry several subnets.
func (v VIP) MayBeElsewhere(ifaces []Interface, gateways []netip.Addr) bool {
	offLink := func(addr netip.Addr) bool {
		return !slices.ContainsFunc(ifaces, func(i Interface) bool {
			return cidrs.Contain(i.Prefixes, addr)
		})
	}
	return v.Nodes == nil && v.LacksSubnet(ifaces) && slices.ContainsFunc(gateways, offLink)
}

// OnInterfaces reports whether the host has the interfaces that the VIP names.
func (v VIP) OnInterfaces(ifaces []Interface) bool {
	return !lacks(ifaces, v.Outside()) && !lacks(ifaces, v.ViaInterface) // Outside is the interface towards the partners
}

// lacks reports whether an interface is named, and the host has none of that name.
func lacks(ifaces []Interface, name string) bool {
	return name != "" && !slices.ContainsFunc(ifaces, func(i Interface) bool { return i.Name == name })
}

// checkRouted returns an error if a routed VIP's uplink or anchor is missing, or if neighbours would look for the VIP by ARP.
// The anchor is the private address of this host that a cloud maps the VIP to.
func checkRouted(v VIP, ifaces []Interface) error {
	if v.NoAnchor != "" {
		return fmt.Errorf("--vip %q: %s", v, v.NoAnchor)
	}
	if lacks(ifaces, v.Uplink) {
		return fmt.Errorf("--vip %q: this host has no interface %s; it has %s", v, v.Uplink, describeInterfaces(ifaces))
	}
	for _, i := range ifaces {
		// The anchor vanishes if its DHCP lease expires. The cloud's API then still says that it delivers here, so only this
		// check notices.
		isAnchor := func(p netip.Prefix) bool { return p.Addr() == v.Anchor }
		if i.Name == v.Uplink && v.Anchor.IsValid() && !slices.ContainsFunc(i.Prefixes, isAnchor) {
			return fmt.Errorf("--vip %q: %s no longer has the anchor %s: add the address again", v, v.Uplink, v.Anchor)
		}
		for _, p := range i.Prefixes {
			if !v.Cloud && !p.IsSingleIP() && p.Contains(v.Addr) {
				return fmt.Errorf("--vip %q: %s is in the subnet of %s (%s), where hosts find it by ARP or NDP: leave routed out, or choose an address outside the gateways' subnets", v, v.Addr, i.Name, p)
			}
		}
	}
	return nil
}

// interfaceFor returns the interface for an address: name if that is given, or else the interface whose subnet contains the
// address.
func interfaceFor(addr netip.Addr, name string, ifaces []Interface) (string, error) {
	var found []string
	longest := -1
	for _, i := range ifaces {
		for _, p := range i.Prefixes {
			// A host prefix is no subnet, and may be the VIP itself, left by a holder that was killed.
			if p.IsSingleIP() || !p.Contains(addr) {
				continue
			}
			if why := reservedRole(addr, p); why != "" {
				return "", fmt.Errorf("%s is %s on %s (%s): choose an unused address in that subnet", addr, why, i.Name, p)
			}
			if p.Bits() > longest {
				longest, found = p.Bits(), nil
			}
			if p.Bits() == longest && !slices.Contains(found, i.Name) {
				found = append(found, i.Name)
			}
		}
	}
	switch {
	case lacks(ifaces, name):
		return "", fmt.Errorf("this host has no interface %s; it has %s", name, describeInterfaces(ifaces))
	case name != "":
		return name, nil
	case len(found) == 0:
		return "", fmt.Errorf("%s is not in the subnet of any interface of this host (%s): correct the address, or name the interface as %s@INTERFACE, "+
			"or add node= if only other gateways are on its network", addr, describeInterfaces(ifaces), addr)
	case len(found) > 1:
		return "", fmt.Errorf("%s is in the subnets of %s: name one, as in %s@%s", addr, strings.Join(found, " and "), addr, found[0])
	}
	return found[0], nil
}

// CheckGateway returns an error if the VIP's router is an address that the kernel refuses as a next hop. That router is
// v.Gateway, from the option gateway= of --vip, and is no Sallyport gateway. vipAddrs are the addresses of all VIPs.
func (v VIP) CheckGateway(ifaces []Interface, vipAddrs []netip.Addr) error {
	wrong := func(what string) error {
		return fmt.Errorf("gateway=%s is %s: give the address of the router on %s", v.Gateway, what, v.Outside())
	}
	if slices.Contains(vipAddrs, v.Gateway) {
		return wrong("an address of a VIP")
	}
	var routerIfaces []string // the interfaces whose subnets contain the router's address
	var ownOn string          // the interface that has the router's address as its own, if any
	for _, i := range ifaces {
		for _, p := range i.Prefixes {
			if !p.Contains(v.Gateway) {
				continue
			}
			routerIfaces = append(routerIfaces, i.Name)
			if p.Addr() == v.Gateway && !v.Gateway.IsLinkLocalUnicast() {
				ownOn = i.Name
			}
			// Only the subnets of the VIP's own interface count, because another interface may be in a VRF. A subnet's first
			// address is allowed, because some routers have it.
			if why := reservedRole(v.Gateway, p); why != "" && i.Name == v.Outside() && v.Gateway != p.Masked().Addr() {
				return wrong(why)
			}
		}
	}
	if ownOn != "" && !slices.Contains(routerIfaces, v.Outside()) {
		return wrong("this host's own address on " + ownOn)
	}
	// The kernel refuses a global IPv6 router that is on the link of other interfaces only.
	isGlobalIPv6 := v.Gateway.Is6() && v.Gateway.IsGlobalUnicast()
	if isGlobalIPv6 && len(routerIfaces) > 0 && !slices.Contains(routerIfaces, v.Outside()) { // net/ipv6/route.c, ip6_route_check_nh_onlink
		return wrong("in the subnet of " + routerIfaces[0])
	}
	return nil
}

// reservedRole returns the role that the address already has in the subnet, or "" if it has none.
func reservedRole(addr netip.Addr, p netip.Prefix) string {
	switch {
	case p.Addr() == addr:
		return "this host's own address"
	case p.Bits() >= addr.BitLen()-1: // RFC 3021 and 6164: two-host subnets have none of these
		return ""
	case addr.Is6() && p.Masked().Addr() == addr: // RFC 4291, section 2.6.1
		return "the anycast address of the subnet's routers"
	case addr.Is6():
		return ""
	case p.Masked().Addr() == addr:
		return "the network's address"
	case !p.Contains(addr.Next()):
		return "the broadcast address"
	}
	return ""
}

func describeInterfaces(ifaces []Interface) string {
	if len(ifaces) == 0 {
		return "none"
	}
	var names []string
	for _, i := range ifaces {
		var prefixes []string
		for _, p := range i.Prefixes {
			prefixes = append(prefixes, p.String())
		}
		names = append(names, strings.TrimSpace(i.Name+" "+strings.Join(prefixes, " ")))
	}
	return strings.Join(names, ", ")
}
