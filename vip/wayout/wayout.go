// Package wayout makes packets with a VIP as source leave by the VIP's own interface when the host would send them by
// another. They go to the next hop of that interface's own default route.
//
// One routing table for each address family has the destinations, and one ip rule sends packets from the tunnel to that
// table. The host's own packets follow the host's own routes.
package wayout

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

// Way is the route to one destination.
type Way struct {
	Dst netip.Prefix
	// Interface is the outgoing interface; "" leaves the choice to the host's own routes.
	Interface string
	// Via is the next hop; the zero Addr means that the destination is on the segment.
	Via netip.Addr
}

// Table is the kernel's routing table for ways.
type Table struct {
	kernel *netlink.Handle
	cfg    tunnel.Config
}

// New returns a Table and starts nothing. It uses the first of our routing tables, to which no mark leads.
func New(cfg tunnel.Config) (*Table, error) {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("open rtnetlink: %w", err)
	}
	return &Table{kernel: h, cfg: cfg}, nil
}

func familyOf(v6 bool) int {
	if v6 {
		return netlink.FAMILY_V6
	}
	return netlink.FAMILY_V4
}

// Close closes the netlink socket and leaves the ways in place.
func (t *Table) Close() { t.kernel.Close() }

// Apply replaces the kernel's ways of an address family. No two ways may have the same destination. It adds before it
// removes.
func (t *Table) Apply(v6 bool, ways []Way) error {
	rule := netlink.NewRule()
	rule.Family, rule.IifName, rule.Table, rule.Priority, rule.Protocol = familyOf(v6), t.cfg.Device, t.cfg.TableBase, t.cfg.Unmarked(), vxlan.Protocol
	have, err := t.routes(v6)
	if err != nil {
		return err
	}
	var errs []error
	var want []string
	for _, w := range ways {
		r, err := t.route(w)
		if err == nil {
			want = append(want, r.Dst.String())
			err = t.kernel.RouteReplace(r)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("route %s through %s: %w", w.Dst, w.Interface, err))
		}
	}
	if len(ways) > 0 {
		if err := t.kernel.RuleAdd(rule); err != nil && !errors.Is(err, unix.EEXIST) {
			errs = append(errs, fmt.Errorf("add the ip rule for the VIPs' next hops: %w", err))
		}
	}
	for i := range have {
		if !slices.Contains(want, have[i].Dst.String()) {
			if err := t.kernel.RouteDel(&have[i]); err != nil && !errors.Is(err, unix.ESRCH) {
				errs = append(errs, fmt.Errorf("remove the VIP's egress route to %s: %w", have[i].Dst, err))
			}
		}
	}
	if len(ways) == 0 && len(have) > 0 { // last, so that ways without a rule mean that somebody else removed it
		if err := t.kernel.RuleDel(rule); err != nil && !errors.Is(err, unix.ENOENT) {
			errs = append(errs, fmt.Errorf("remove the ip rule for the VIPs' next hops: %w", err))
		}
	}
	return errors.Join(errs...)
}

// Lost returns an interface whose ways have vanished, or "". The kernel removes them without an event when the interface
// goes down or loses its last address. Lost tries to add one way of each interface again, because a host that speaks BGP
// may have too many routes to list.
func (t *Table) Lost(ways []Way) string {
	type key struct {
		name string
		v6   bool
	}
	tried := map[key]bool{}
	for _, w := range ways {
		if k := (key{w.Interface, w.Dst.Addr().Is6()}); w.Interface != "" && !tried[k] {
			tried[k] = true
			if r, err := t.route(w); err == nil && t.kernel.RouteAdd(r) == nil {
				return w.Interface
			}
		}
	}
	return ""
}

// RuleCount returns how many address families have the ip rule.
func (t *Table) RuleCount() (families int) {
	rules, _ := listed.Whole(func() ([]netlink.Rule, error) {
		return t.kernel.RuleListFiltered(netlink.FAMILY_ALL, &netlink.Rule{Table: t.cfg.TableBase}, netlink.RT_FILTER_TABLE)
	})
	return len(rules)
}

func (t *Table) routes(v6 bool) ([]netlink.Route, error) {
	routes, err := listed.Whole(func() ([]netlink.Route, error) {
		return t.kernel.RouteListFiltered(familyOf(v6), &netlink.Route{Table: t.cfg.TableBase}, netlink.RT_FILTER_TABLE)
	})
	if err != nil {
		return nil, fmt.Errorf("list the VIPs' egress routes: %w", err)
	}
	return routes, nil
}

// Routers returns the next hops of the host's own default routes of an address family, by interface.
func (t *Table) Routers(v6 bool) (map[string]netip.Addr, error) {
	routes, err := listed.Whole(func() ([]netlink.Route, error) { return t.kernel.RouteList(nil, familyOf(v6)) })
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	routers := map[string]netip.Addr{}
	for _, r := range routes {
		if r.Dst != nil && slices.Max(r.Dst.Mask) != 0 { // by the mask, or the 0.0.0.0/1 of a VPN would count
			continue
		}
		hops := r.MultiPath // IPv6 merges two equally good routes into one with several hops
		if len(hops) == 0 {
			hops = []*netlink.NexthopInfo{{LinkIndex: r.LinkIndex, Gw: r.Gw}}
		}
		for _, hop := range hops {
			via, ok := netip.AddrFromSlice(hop.Gw)
			link, err := t.kernel.LinkByIndex(hop.LinkIndex)
			if !ok || err != nil {
				continue // the route is on-link, or its interface has gone
			}
			if name := link.Attrs().Name; !routers[name].IsValid() { // the kernel lists the best first
				routers[name] = via.Unmap()
			}
		}
	}
	return routers, nil
}

func (t *Table) route(w Way) (*netlink.Route, error) {
	r := &netlink.Route{
		Table: t.cfg.TableBase, Protocol: vxlan.Protocol, Type: unix.RTN_THROW,
		Dst: &net.IPNet{IP: w.Dst.Masked().Addr().AsSlice(), Mask: net.CIDRMask(w.Dst.Bits(), w.Dst.Addr().BitLen())},
	}
	if w.Interface == "" {
		return r, nil
	}
	link, err := t.kernel.LinkByName(w.Interface)
	if err != nil {
		return nil, err
	}
	r.Type, r.LinkIndex, r.Scope = unix.RTN_UNICAST, link.Attrs().Index, netlink.SCOPE_LINK
	if w.Via.IsValid() {
		r.Gw, r.Scope = w.Via.AsSlice(), netlink.SCOPE_UNIVERSE
		r.Flags = int(netlink.FLAG_ONLINK)
	}
	return r, nil
}
