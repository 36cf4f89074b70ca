package layer2

import (
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/vip"
)

// InterfaceAddr is one address of a VIP, and the interface that carries its packets. For a VIP that moves by BGP or a cloud's API,
// that interface is a VXLAN network which joins the gateways, and with a cloud VIP the nodes too (package vip/segment).
type InterfaceAddr struct {
	Addr      netip.Addr
	Interface string
	Index     int // of the interface
	MAC       net.HardwareAddr
	VRF       int  // the index of the interface's VRF, or 0
	Routed    bool // of a VIP that moves by BGP or a cloud's API: the address gets a short lifetime
	Cloud     bool // of a cloud VIP: on its VXLAN network, a broadcast costs one packet for each node
	// PrefixRoute is true for a BGP VIP. Its address is added without the flag noprefixroute, because FRR ignores an address that
	// has the flag. A cloud VIP needs the flag, because it has a separate route into its VXLAN network. Without the flag, IPv6
	// would mistake that route for the address's prefix route, and remove it with the address.
	PrefixRoute bool
}

// CheckFamily returns an error if the kernel lacks the VIP's address family.
func (h *Host) CheckFamily(v vip.VIP) error {
	if v.Addr.Is4() {
		return nil
	}
	if _, err := h.icmpv6(); err != nil {
		return fmt.Errorf("--vip %q: %w", v, err)
	}
	return nil
}

// InterfaceAddrs returns the VIP's addresses with their current interface indexes and MACs. On a host with two networks, a VIP
// can have a second address (via=) that moves with it, and to which nodes send their tunnel packets. That address comes first,
// because all traffic of the nodes goes there. If the VIP names no interface, the address's subnet selects one.
func (h *Host) InterfaceAddrs(v vip.VIP) ([]InterfaceAddr, error) {
	if !v.InterfacesKnown() {
		seen, err := h.Interfaces()
		if err != nil {
			return nil, err
		}
		if v, err = vip.Resolve(v, seen); err != nil {
			return nil, err
		}
	}
	interfaceAddrs := []InterfaceAddr{{
		Addr: v.Addr, Interface: v.Interface, Routed: v.Routed, Cloud: v.Cloud, PrefixRoute: v.Routed && !v.Cloud,
	}}
	if v.Via.IsValid() {
		interfaceAddrs = []InterfaceAddr{{Addr: v.Via, Interface: v.ViaInterface}, interfaceAddrs[0]}
	}
	for i := range interfaceAddrs {
		link, err := h.links.LinkByName(interfaceAddrs[i].Interface)
		if err != nil {
			return nil, fmt.Errorf("find interface %q of %s: %w", interfaceAddrs[i].Interface, interfaceAddrs[i].Addr, err)
		}
		interfaceAddrs[i].Index, interfaceAddrs[i].MAC = link.Attrs().Index, link.Attrs().HardwareAddr
		if _, is := link.Attrs().Slave.(*netlink.VrfSlave); is {
			interfaceAddrs[i].VRF = link.Attrs().MasterIndex
		}
	}
	return interfaceAddrs, nil
}
