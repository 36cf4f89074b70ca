package agent

import (
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/uplink"
)

// calicoOverlays are listed even if they do not exist, because Calico may create them after an apply.
var calicoOverlays = []string{"vxlan.calico", "vxlan-v6.calico", "tunl0", "wireguard.cali", "wg-v6.cali"}

// uplinks returns the names of the interfaces that lead to other nodes: Calico's overlays, and the interfaces with the node's IPs
// or a default route. It leaves out bridges, which may have pods too.
func uplinks(nodeIPs ...netip.Addr) []string {
	names := slices.Clone(calicoOverlays)
	for _, addr := range nodeIPs {
		if !addr.IsValid() {
			continue
		}
		for _, hop := range slices.Concat(uplink.Hops(addr, 0), uplink.Hops(uplink.DefaultRouteProbe(inet.FamilyOf(addr)), 0)) {
			if link, err := netlink.LinkByIndex(hop.Index); err == nil && link.Type() != "bridge" {
				names = append(names, link.Attrs().Name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
