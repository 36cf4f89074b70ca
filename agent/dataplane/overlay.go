package dataplane

import (
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// overlay finds out whether Cilium tunnels the packets for other nodes' pods. Its tunnel device does not prove that: with native
// routing, Cilium creates one for its egress gateway and for DSR.
type overlay struct {
	routesPods bool
	read       time.Time
}

// rereadAfter limits the dumps of the routing table, which has a route for each node.
const rereadAfter = 10 * time.Second

// carriesPods reports whether no packet for a pod leaves by an uplink. nodes is the number of known Nodes.
func (o *overlay) carriesPods(nodes int) bool {
	if !slices.ContainsFunc(tunnel.CiliumOverlays, HasDevice) {
		return false
	}
	if time.Since(o.read) > rereadAfter {
		o.routesPods = routesOtherNodesPods()
		o.read = time.Now()
	}
	return o.routesPods || nodes == 1
}

// routesOtherNodesPods reports whether a kernel route leads to Cilium's host device, and has none of that device's addresses.
// In tunnel mode, each other node's pod CIDR has such a route.
func routesOtherNodesPods() bool {
	host, err := netlink.LinkByName(tunnel.CiliumHost)
	if err != nil {
		return false
	}
	routes, _ := listwatch.RetryDump(func() ([]netlink.Route, error) { return netlink.RouteList(host, netlink.FAMILY_ALL) })
	addrs, err := listwatch.RetryDump(func() ([]netlink.Addr, error) { return netlink.AddrList(host, netlink.FAMILY_ALL) })
	return err == nil && slices.ContainsFunc(routes, func(r netlink.Route) bool {
		isOwn := func(a netlink.Addr) bool { return r.Dst.Contains(a.IP) }
		return r.Dst != nil && r.Dst.IP.IsGlobalUnicast() && !slices.ContainsFunc(addrs, isOwn)
	})
}
