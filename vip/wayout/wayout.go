// Package wayout makes packets with a VIP as source leave by the VIP's own interface when the host would send them by
// another. They go to the next hop of that interface's own default route.
//
// One routing table for each address family has the destinations, and one ip rule sends packets from the tunnel to that
// table. The host's own packets follow the host's own routes.
package wayout

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/internal/listed"
	"github.com/sallyport/sallyport/tunnel"
)

// Way is the route to one destination.
type Way struct {
	Dst netip.Prefix
	// Interface is the outgoing interface; "" leaves the choice to the host's own routes.
	Interface string
	// Via is the next hop; the zero Addr means that the destination is on the segment.
	Via netip.Addr
}

// Routes returns the routes and the ip rule for the ways of an address family. They use the first of our routing tables,
// to which no mark leads. No two ways may have the same destination.
func Routes(cfg tunnel.Config, v6 bool, ways []Way) tunnel.Plan {
	p := tunnel.OneTable(v6, cfg.TableBase)
	for _, w := range ways {
		r := tunnel.Route{Table: cfg.TableBase, Dst: w.Dst.Masked(), Device: w.Interface, Via: w.Via}
		if w.Interface != "" {
			r.Type = tunnel.Unicast
		}
		p.Routes = append(p.Routes, r)
	}
	if len(ways) > 0 {
		p.Rules = []tunnel.Rule{{IPv6: v6, From: cfg.Device, Table: cfg.TableBase, Priority: cfg.Unmarked()}}
	}
	return p
}

// Routers returns the next hops of the host's own default routes of an address family, by interface.
func Routers(v6 bool) (map[string]netip.Addr, error) {
	family := netlink.FAMILY_V4
	if v6 {
		family = netlink.FAMILY_V6
	}
	routes, err := listed.Whole(func() ([]netlink.Route, error) { return netlink.RouteList(nil, family) })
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
			link, err := netlink.LinkByIndex(hop.LinkIndex)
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
