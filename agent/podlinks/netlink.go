package podlinks

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// This file reads the kernel's interfaces, routes and neighbours over rtnetlink, from which Watch finds each pod's interface.

// subscribe returns one socket for all events, so that they arrive in the kernel's order.
func subscribe() (*nl.NetlinkSocket, error) {
	socket, err := listwatch.Subscribe(unix.NETLINK_ROUTE, unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV6_ROUTE, unix.RTNLGRP_NEIGH)
	if err != nil {
		return nil, fmt.Errorf("listen for changes of interfaces, routes and neighbours: %w", err)
	}
	return socket, nil
}

// decodeLink decodes the event of an interface.
func decodeLink(m syscall.NetlinkMessage) (netlink.LinkUpdate, error) {
	header := unix.NlMsghdr(m.Header)
	link, err := netlink.LinkDeserialize(&header, m.Data)
	return netlink.LinkUpdate{IfInfomsg: *nl.DeserializeIfInfomsg(m.Data), Header: header, Link: link}, err
}

// decodeRoute decodes those fields of a route's event that tables.route reads.
func decodeRoute(m syscall.NetlinkMessage) (netlink.Route, error) {
	header := nl.DeserializeRtMsg(m.Data)
	r := netlink.Route{Table: int(header.Table), Type: int(header.Type)}
	attributes, err := nl.ParseRouteAttr(m.Data[header.Len():])
	for _, a := range attributes {
		switch a.Attr.Type {
		case unix.RTA_DST:
			r.Dst = &net.IPNet{IP: a.Value, Mask: net.CIDRMask(int(header.Dst_len), 8*len(a.Value))}
		case unix.RTA_OIF:
			r.LinkIndex = int(nl.NativeEndian().Uint32(a.Value))
		case unix.RTA_GATEWAY:
			r.Gw = a.Value
		}
	}
	return r, err
}

// readTables dumps the interfaces, the main routing table, the neighbours and the bridges' forwarding databases.
func readTables() (*tables, error) {
	t := newTables()
	links, err := listwatch.RetryDump(netlink.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list interfaces: %w", err)
	}
	for _, l := range links {
		t.addInterface(l.Attrs().Index, l.Type(), l.Attrs().MasterIndex)
	}
	routes, err := listwatch.RetryDump(func() ([]netlink.Route, error) {
		return netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Table: unix.RT_TABLE_MAIN}, netlink.RT_FILTER_TABLE)
	})
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	for _, r := range routes {
		t.route(unix.RTM_NEWROUTE, r)
	}
	for _, family := range []int{unix.AF_INET, unix.AF_INET6, unix.AF_BRIDGE} {
		neighbours, err := listwatch.RetryDump(func() ([]netlink.Neigh, error) { return netlink.NeighList(0, family) })
		if err != nil {
			return nil, fmt.Errorf("list neighbours: %w", err)
		}
		for _, n := range neighbours {
			t.neighbour(unix.RTM_NEWNEIGH, n)
		}
	}
	return t, nil
}

// resolve makes the kernel send an ARP request or neighbour solicitation (NTF_USE) for each address that lies in a subnet of a
// bridge. The pod's reply creates both the neighbour entry and the bridge's forwarding entry.
func resolve(addrs []netip.Addr) error {
	links, err := listwatch.RetryDump(netlink.LinkList)
	if err != nil {
		return fmt.Errorf("list interfaces: %w", err)
	}
	var errs []error
	for _, l := range links {
		if l.Type() != "bridge" {
			continue
		}
		own, err := listwatch.RetryDump(func() ([]netlink.Addr, error) { return netlink.AddrList(l, netlink.FAMILY_ALL) })
		if err != nil {
			errs = append(errs, fmt.Errorf("list addresses of %s: %w", l.Attrs().Name, err))
			continue
		}
		for _, a := range addrs {
			if !onBridge(own, a) {
				continue
			}
			n := &netlink.Neigh{LinkIndex: l.Attrs().Index, Family: nl.GetIPFamily(a.AsSlice()), IP: a.AsSlice(), Flags: netlink.NTF_USE}
			if err := netlink.NeighSet(n); err != nil {
				errs = append(errs, fmt.Errorf("send a neighbour probe for %s on %s: %w", a, l.Attrs().Name, err))
			}
		}
	}
	return errors.Join(errs...)
}

// onBridge reports whether a lies in the subnet of one of a bridge's own addresses, and is not that address itself.
func onBridge(own []netlink.Addr, a netip.Addr) bool {
	for _, o := range own {
		if o.Contains(net.IP(a.AsSlice())) && !o.IP.Equal(net.IP(a.AsSlice())) {
			return true
		}
	}
	return false
}
