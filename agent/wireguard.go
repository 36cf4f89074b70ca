package agent

import (
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/internal/uplink"
	"github.com/sallyport/sallyport/vip"
)

// This file finds out, for `sallyport doctor`, whether the tunnel's packets bypass the WireGuard encryption of the CNI.

// cniWireGuards are the devices of Calico, flannel, Cilium, Antrea and Kilo. Any other may be an administrator's VPN.
var cniWireGuards = []string{"wireguard.cali", "wg-v6.cali", "flannel-wg", "flannel-wg-v6", "cilium_wg0", "antrea-wg0", "kilo0"}

// bypassedWireGuard returns the CNI's WireGuard device if the tunnel's packets on one of the paths leave the node unencrypted.
func bypassedWireGuard(nodeIP netip.Addr, paths []doctor.Path) string {
	i := slices.IndexFunc(cniWireGuards, func(name string) bool {
		link, err := netlink.LinkByName(name)
		return err == nil && link.Attrs().Flags&net.FlagUp != 0
	})
	if i < 0 || !slices.ContainsFunc(paths, func(p doctor.Path) bool { return isUnencrypted(nodeIP, p.To) }) {
		return ""
	}
	return cniWireGuards[i]
}

// isUnencrypted reports whether packets to an address leave the node by an interface that does not encrypt them.
func isUnencrypted(nodeIP, to netip.Addr) bool {
	link := linkTo(to)
	// Routed and cloud VIPs live on a VXLAN device. Its packets leave by the interface that has the node's IP.
	if link != nil && (link.Attrs().Name == vip.SegmentDevice || link.Attrs().Name == vip.HiddenSegmentDevice) {
		link = linkTo(nodeIP)
	}
	// If the route leads to one of Sallyport's own devices, this node holds the VIP, and the packets stay on the node. A tuntap
	// device may be WireGuard in user space.
	if link == nil {
		return false
	}
	mayBeWireGuard := link.Type() == "wireguard" || link.Type() == "tuntap"
	return !tunnel.IsDeviceName(link.Attrs().Name) && !mayBeWireGuard
}

// linkTo returns the interface of the route to an address, or nil. For a local address, that is the interface that has it.
func linkTo(addr netip.Addr) netlink.Link {
	for _, hop := range uplink.Hops(addr, 0) {
		if link, err := netlink.LinkByIndex(hop.Index); err == nil {
			return link
		}
	}
	return nil
}
