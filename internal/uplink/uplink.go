// Package uplink finds the interfaces and next hops by which a host reaches the network. Where it can, it asks the kernel
// for single routes, because a host that speaks BGP may have too many to list.
package uplink

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// DefaultRouteProbe returns a reserved address that only a default route leads to (RFC 7600, RFC 9637). Looking
// it up finds that route.
func DefaultRouteProbe(family inet.Family) netip.Addr {
	if family == inet.IPv6 {
		return netip.MustParseAddr("3fff::1")
	}
	return netip.AddrFrom4([4]byte{192, 0, 0, 8})
}

// WithDefault returns the indexes of all interfaces that have a default route of any metric, except those in a VRF. It
// costs one lookup for each interface of the host.
func WithDefault(links *netlink.Handle, family inet.Family) (indexes []int, err error) {
	all, err := listwatch.RetryDump(links.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list interfaces: %w", err)
	}
	for _, link := range all {
		a := link.Attrs()
		if a.MasterIndex == 0 && link.Type() != "vrf" && hasDefault(family, a.Index) {
			indexes = append(indexes, a.Index)
		}
	}
	return indexes, nil
}

// HasDefault reports whether the interface has a default route of any metric.
func HasDefault(links *netlink.Handle, family inet.Family, iface string) bool {
	link, err := links.LinkByName(iface)
	return err == nil && hasDefault(family, link.Attrs().Index)
}

func hasDefault(family inet.Family, index int) bool {
	return slices.ContainsFunc(Hops(DefaultRouteProbe(family), index), func(h Hop) bool { return h.Index == index })
}

// IsOurs reports whether an interface is one of Sallyport's VXLAN devices: the pods' tunnel, or the network between the
// gateways.
func IsOurs(link netlink.Link) bool {
	return link.Type() == "vxlan" && strings.Contains(link.Attrs().Name, "sally")
}

// Default returns the next hop of a default route, and its interface. If iface is not "", the hop is on that interface,
// and has no router if the interface has no default route.
func Default(links *netlink.Handle, family inet.Family, iface string) (hop Hop, name string, found bool) {
	if iface != "" {
		link, err := links.LinkByName(iface)
		if err != nil {
			return hop, "", false
		}
		hop.Index = link.Attrs().Index
	}
	for _, h := range Hops(DefaultRouteProbe(family), hop.Index) {
		if iface == "" || h.Index == hop.Index {
			hop = h
			break
		}
	}
	link, err := links.LinkByIndex(hop.Index)
	if hop.Index == 0 || err != nil {
		return hop, "", false
	}
	return hop, link.Attrs().Name, true
}
