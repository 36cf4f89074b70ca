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
// (rp_filter) is strict on such an interface even in loose mode, so they need the special routes of
// sourceroute.ThroughUnnumbered. It returns none if a sysctl makes any of the interfaces strict, because that needs the usual
// routes in the table that the VIPs share.
func (o *Routes) unnumberedInterfaces(h sourceroute.Host) (names []string) {
	for _, name := range slices.Compact(slices.Sorted(maps.Values(h.Interfaces))) {
		switch o.env.Tunnel.StrictnessOf(cmp.Or(name, h.Default)) {
		case vxlan.StrictBySysctl:
			return nil
		case vxlan.StrictWithoutAddress:
			names = append(names, name)
		}
	}
	return names
}

// podRanges returns the ranges in which this node can have a pod that the plan lacks.
func (o *Routes) podRanges(view cluster.Snapshot) []netip.Prefix {
	ranges := slices.Clone(view.InternalRanges())
	for _, n := range view.Nodes {
		if n.Name == o.env.Node {
			ranges = append(ranges, n.PodCIDRs...)
		}
	}
	return ranges
}
