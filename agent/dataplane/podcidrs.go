package dataplane

import (
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// PodCIDRs returns the CIDRs from which this node's new pods can get their addresses. That is --pod-cidr, which usually has the
// pool of the whole cluster. Beside Cilium, a pool is replaced by the node's own part of it. Otherwise the node would take other
// senders in the pool for new pods, and drop their packets: other nodes' pods that use it as Cilium's egress gateway, for example,
// or containers in 10.0.0.0/8.
func (d *Plane) PodCIDRs() (cidrs []netip.Prefix) {
	if !d.hasCilium {
		d.ownCIDRs = nil
	} else if len(d.ownCIDRs) == 0 || time.Since(d.ownCIDRsRead) > rereadAfter {
		d.ownCIDRs = ciliumsOwnCIDRs()
		d.ownCIDRsRead = time.Now()
	}
	for _, pool := range d.cfg.PodRanges {
		parts := slices.DeleteFunc(slices.Clone(d.ownCIDRs), func(own netip.Prefix) bool { return !pool.Overlaps(own) })
		if len(parts) == 0 {
			parts = append(parts, pool)
		}
		cidrs = append(cidrs, parts...)
	}
	return cidrs
}

// ciliumsOwnCIDRs returns the CIDRs that Cilium has allocated to this node. Each has a kernel route to Cilium's host device. In
// tunnel mode so do the other nodes' CIDRs, but their routes have an MTU. With endpoint routes, a cloud's IPAM or chaining, there
// are no such routes. A dump that fails gives none either.
func ciliumsOwnCIDRs() (cidrs []netip.Prefix) {
	host, err := netlink.LinkByName(tunnel.CiliumHost)
	if err != nil {
		return nil
	}
	routes, err := listwatch.RetryDump(func() ([]netlink.Route, error) { return netlink.RouteList(host, netlink.FAMILY_ALL) })
	if err != nil {
		return nil
	}
	for _, r := range routes {
		cidr, err := netip.ParsePrefix(r.Dst.String())
		isSubnet := cidr.Addr().IsGlobalUnicast() && !cidr.IsSingleIP()
		if err == nil && r.MTU == 0 && isSubnet {
			cidrs = append(cidrs, cidr)
		}
	}
	return cidrs
}
