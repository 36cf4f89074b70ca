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

// unnumberedInterfaces returns those of the VIPs' interfaces that have no IPv4 address. The kernel's reverse-path filter
// (rp_filter) is strict on such an interface even in loose mode: it accepts a partner's packet only if the route back uses the
// same interface. sourceroute.ThroughUnnumbered builds such routes, in the routing table that all VIPs share.
//
// The result is nil if the sysctl makes any of the interfaces strict, because that interface needs the usual routes in that
// table.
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

// podRanges returns the CIDRs in which this node may have a pod that the gateway does not know yet.
func (o *Routes) podRanges(view cluster.Snapshot) []netip.Prefix {
	ranges := slices.Clone(view.InternalRanges())
	for _, n := range view.Nodes {
		if n.Name == o.env.Node {
			ranges = append(ranges, n.PodCIDRs...)
		}
	}
	return ranges
}
