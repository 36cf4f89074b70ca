// Package prohibit blocks destinations by policy routing. It is the agent's last way to fail closed: on a kernel that
// takes none of its nftables rules, and beside a CNI that takes packets past them.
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
	b := block{table: cfg.ProhibitTable(), v6: v6}
	for _, to := range destinations {
		b.routes = append(b.routes, route{to: to, kind: unix.RTN_PROHIBIT})
	}
	for _, from := range sources {
		b.rules = append(b.rules, rule{priority: cfg.Unmarked(), from: from})
	}
	return b.apply()
}

// block is a routing table of one address family, with the ip rules that lead to it in the order of their priorities.
type block struct {
	table  int
	v6     bool
	routes []route
	rules  []rule
}

type route struct {
	to                   netip.Prefix
	kind, device, metric int
}

func (r route) String() string { return "the route to " + r.to.String() }

// rule looks the table up, unless it skips to a later priority.
type rule struct {
	priority, skipsTo int
	from              netip.Prefix
	in                string
	unmarked          bool // it matches only the fwmark 0
}

func (r rule) String() string { return fmt.Sprintf("the ip rule %d from %s", r.priority, r.from) }

func (b block) family() int {
	if b.v6 {
		return netlink.FAMILY_V6
	}
	return netlink.FAMILY_V4
}

// apply makes the kernel equal to the block. It adds before it deletes.
func (b block) apply() error {
	have, err := b.read()
	if err != nil {
		return err
	}
	slices.Reverse(have.rules) // an exemption goes after the rules that it skips
	return errors.Join(
		each("add", b.routes, have.routes, func(r route) error { return netlink.RouteAdd(b.kernelRoute(r)) }),
		each("add", b.rules, have.rules, func(r rule) error { return netlink.RuleAdd(b.kernelRule(r)) }),
		each("remove", have.rules, b.rules, func(r rule) error { return netlink.RuleDel(b.kernelRule(r)) }),
		each("remove", have.routes, b.routes, func(r route) error { return netlink.RouteDel(b.kernelRoute(r)) }),
	)
}

func (b block) read() (have block, _ error) {
	routes, err := listed.Whole(func() ([]netlink.Route, error) {
		return netlink.RouteListFiltered(b.family(), &netlink.Route{Table: b.table, Protocol: vxlan.Protocol}, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_PROTOCOL)
	})
	if err != nil {
		return have, fmt.Errorf("list routing table %d: %w", b.table, err)
	}
	for _, r := range routes {
		found := route{to: b.prefix(r.Dst), kind: r.Type}
		if r.Type != unix.RTN_PROHIBIT { // IPv6 gives that type a device and a metric of its own
			found.device, found.metric = r.LinkIndex, r.Priority
		}
		have.routes = append(have.routes, found)
	}
	rules, err := listed.Whole(func() ([]netlink.Rule, error) { return netlink.RuleList(b.family()) })
	if err != nil && !errors.Is(err, unix.EAFNOSUPPORT) {
		return have, fmt.Errorf("list ip rules: %w", err)
	}
	for _, r := range rules {
		if r.Table == b.table && r.Protocol == vxlan.Protocol {
			have.rules = append(have.rules, rule{priority: r.Priority, skipsTo: max(r.Goto, 0), from: b.prefix(r.Src), in: r.IifName, unmarked: r.Mask != nil})
		}
	}
	return have, nil
}

func (b block) kernelRoute(r route) *netlink.Route {
	return &netlink.Route{Family: b.family(), Table: b.table, Protocol: vxlan.Protocol, Dst: ipNet(r.to), Type: r.kind, LinkIndex: r.device, Priority: r.metric}
}

func (b block) kernelRule(r rule) *netlink.Rule {
	k := netlink.NewRule()
	k.Family, k.Table, k.Protocol, k.Priority, k.IifName = b.family(), b.table, vxlan.Protocol, r.priority, r.in
	if r.from.Bits() > 0 {
		k.Src = ipNet(r.from)
	}
	if r.skipsTo != 0 {
		k.Goto = r.skipsTo
	}
	if r.unmarked {
		k.Mask = new(^uint32(0))
	}
	return k
}

// each calls change for the items of all that are not in except, and returns the first error.
func each[T comparable](doing string, all, except []T, change func(T) error) (first error) {
	skip := make(map[T]bool, len(except))
	for _, item := range except {
		skip[item] = true
	}
	for _, item := range all {
		if skip[item] {
			continue
		}
		skip[item] = true
		if err := change(item); err != nil && first == nil {
			first = fmt.Errorf("%s %v: %w", doing, item, err)
		}
	}
	return first
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// prefix converts a network of netlink, in which nil stands for all addresses.
func (b block) prefix(n *net.IPNet) netip.Prefix {
	addr, bits := netip.IPv4Unspecified(), 0
	if b.v6 {
		addr = netip.IPv6Unspecified()
	}
	if n != nil {
		addr, _ = netip.AddrFromSlice(n.IP)
		bits, _ = n.Mask.Size()
	}
	return netip.PrefixFrom(addr.Unmap(), bits)
}
