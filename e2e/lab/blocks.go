package lab

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
)

// Block has room for the egress IPs of 1,024 tenants (RFC 2544).
var Block = netip.MustParsePrefix("198.19.0.0/22")

// BlocksOf gives Block to the IPv4 VIP, and its twin to the IPv6 VIP.
func BlocksOf(vips ...netip.Addr) map[netip.Addr]netip.Prefix {
	blocks := map[netip.Addr]netip.Prefix{}
	for _, v := range vips {
		if blocks[v] = Block; v.Is6() {
			blocks[v] = TwinRange(Block)
		}
	}
	return blocks
}

func (l *Lab) blockOptions(vip netip.Addr) string {
	block, has := l.Options.Blocks[vip]
	switch {
	case !has:
		return ""
	case l.Options.BlocksOnLink:
		return fmt.Sprintf(",block=%s,onlink", block)
	}
	return fmt.Sprintf(",block=%s", block)
}

// deliverBlocks makes the partner admit the blocks, and the router deliver them. RouteVIP does that for a routed VIP.
func (l *Lab) deliverBlocks() (err error) {
	for vip, block := range l.Options.Blocks {
		err = errors.Join(err, l.Partner.Admit(block))
		if !l.IsRouted(vip) && !inBoth(outsideNet, block.Addr()) {
			err = errors.Join(err, l.routeBlock(vip, block))
		}
	}
	return err
}

func (l *Lab) routeBlock(vip netip.Addr, block netip.Prefix) error {
	r, err := l.machine(Router)
	if err != nil {
		return err
	}
	link, err := r.nl.LinkByName("eth0")
	if err != nil {
		return err
	}
	route := &netlink.Route{Dst: addrNet(block.Addr(), block.Bits()), LinkIndex: link.Attrs().Index}
	if !l.Options.BlocksOnLink {
		route.Gw = vip.AsSlice()
		return r.nl.RouteReplace(route)
	}
	// All namespaces of a machine share gc_thresh3. These empty entries are exempt from it, and resolve like any other.
	for a := block.Addr(); block.Contains(a) && err == nil; a = a.Next() {
		err = r.nl.NeighSet(&netlink.Neigh{LinkIndex: route.LinkIndex, IP: a.AsSlice(), Flags: netlink.NTF_EXT_LEARNED})
	}
	return errors.Join(err, r.nl.RouteReplace(route))
}
