// Package prohibit blocks destinations by policy routing. It is the agent's last way to fail closed, on a kernel that
// takes none of its nftables rules.
package prohibit

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/listed"
	"github.com/sallyport/sallyport/tunnel"
	"github.com/sallyport/sallyport/tunnel/vxlan"
)

// Apply makes the host reject the packets of one address family that go from one of the sources to one of the
// destinations. Packets that an earlier table still steers are not affected. Without sources and destinations, Apply
// removes the block.
func Apply(cfg tunnel.Config, v6 bool, sources, destinations []netip.Prefix) error {
	table, family := cfg.ProhibitTable(), netlink.FAMILY_V4
	if v6 {
		family = netlink.FAMILY_V6
	}
	routes, err := listed.Whole(func() ([]netlink.Route, error) {
		return netlink.RouteListFiltered(family, &netlink.Route{Table: table, Protocol: vxlan.Protocol}, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_PROTOCOL)
	})
	if err != nil {
		return fmt.Errorf("list routing table %d: %w", table, err)
	}
	rules, err := listed.Whole(func() ([]netlink.Rule, error) { return netlink.RuleList(family) })
	if err != nil && !errors.Is(err, unix.EAFNOSUPPORT) {
		return fmt.Errorf("list ip rules: %w", err)
	}
	rules = slices.DeleteFunc(rules, func(r netlink.Rule) bool { return r.Table != table || r.Protocol != vxlan.Protocol })

	route := func(to netip.Prefix) *netlink.Route {
		return &netlink.Route{Family: family, Table: table, Protocol: vxlan.Protocol, Type: unix.RTN_PROHIBIT, Dst: ipNet(to)}
	}
	rule := func(from netip.Prefix) *netlink.Rule {
		r := netlink.NewRule()
		r.Family, r.Table, r.Protocol, r.Priority, r.Src = family, table, vxlan.Protocol, cfg.Unmarked(), ipNet(from)
		return r
	}
	var haveSources, haveDestinations []netip.Prefix
	for _, r := range routes {
		haveDestinations = append(haveDestinations, prefix(r.Dst, v6))
	}
	for _, r := range rules {
		haveSources = append(haveSources, prefix(r.Src, v6))
	}
	return errors.Join( // add before delete
		each("add a prohibit route to", destinations, haveDestinations, func(p netip.Prefix) error { return netlink.RouteAdd(route(p)) }),
		each("add an ip rule from", sources, haveSources, func(p netip.Prefix) error { return netlink.RuleAdd(rule(p)) }),
		each("remove the ip rule from", haveSources, sources, func(p netip.Prefix) error { return netlink.RuleDel(rule(p)) }),
		each("remove the prohibit route to", haveDestinations, destinations, func(p netip.Prefix) error { return netlink.RouteDel(route(p)) }),
	)
}

// each calls change for the prefixes of all that are not in except, and returns the first error.
func each(doing string, all, except []netip.Prefix, change func(netip.Prefix) error) (first error) {
	skip := make(map[netip.Prefix]bool, len(except))
	for _, p := range except {
		skip[p] = true
	}
	for _, p := range all {
		if skip[p] {
			continue
		}
		if err := change(p); err != nil && first == nil {
			first = fmt.Errorf("%s %s: %w", doing, p, err)
		}
	}
	return first
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// prefix converts a network of netlink, in which nil stands for all addresses.
func prefix(n *net.IPNet, v6 bool) netip.Prefix {
	addr, bits := netip.IPv4Unspecified(), 0
	if v6 {
		addr = netip.IPv6Unspecified()
	}
	if n != nil {
		addr, _ = netip.AddrFromSlice(n.IP)
		bits, _ = n.Mask.Size()
	}
	return netip.PrefixFrom(addr.Unmap(), bits)
}
