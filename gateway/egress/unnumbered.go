package egress

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/vip/sourceroute"
)

// unnumberedInterfaces returns those of the VIPs' interfaces that have no IPv4 address, because they need special routes. The
// kernel's reverse-path filter (rp_filter) is strict on such an interface even in loose mode: it accepts a partner's packet only
// if the route back uses the same interface. sourceroute.ThroughUnnumbered builds those routes.
//
// All VIPs share the routing table for them. If the sysctl makes one of the interfaces strict (rp_filter=1), that interface needs
// the usual routes in the table instead, and the result is nil.
func (o *Routes) unnumberedInterfaces(h sourceroute.Host) (names []string) {
	for _, name := range slices.Compact(slices.Sorted(maps.Values(h.Interfaces))) {
		// A VIP that names no interface uses that of the host's default route.
		switch o.env.Tunnel.StrictnessOf(cmp.Or(name, h.Default)) {
		case vxlan.StrictBySysctl:
			return nil
		case vxlan.StrictWithoutAddress:
			names = append(names, name)
		}
	}
	return names
}

// podRanges returns the CIDRs in which this node may have a pod that the gateway does not know yet. The shared table
// leaves these CIDRs to the host's own routes, so that it does not route pods through an interface without an address.
func (o *Routes) podRanges(view cluster.Snapshot) []netip.Prefix {
	ranges := slices.Clone(view.InternalRanges())
	for _, n := range view.Nodes {
		if n.Name == o.env.Node {
			ranges = append(ranges, n.PodCIDRs...)
		}
	}
	return ranges
}
