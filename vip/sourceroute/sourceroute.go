package sourceroute

import (
	"cmp"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/uplink"
)

// A VIP's packets must leave by the VIP's interface, whatever the host's routes say. So a gateway routes the packets that come
// out of the tunnel by tables of its own: either one table that all VIPs share, or one table per VIP. This file builds the
// kernel routes and the ip rules of those tables, as a tunnel.Plan.

// Route is the kernel route to one destination.
type Route struct {
	Dst netip.Prefix
	// Interface is the outgoing interface; "" leaves the choice to the host's own routes.
	Interface string
	// Via is the next hop; the zero Addr and the unspecified address mean that the destination is on the link.
	Via netip.Addr
}

// Routes returns the plan for the shared table of an address family. That table is cfg.TableBase, which no fwmark selects. An ip
// rule sends the packets from the tunnel device there. No two routes may have the same destination.
//
// Each VIP in sources gets a further ip rule, "from VIP". The host's own packets from that VIP then use the table too, and so
// does the reverse-path filter for packets to the VIP.
func Routes(cfg tunnel.Config, family inet.Family, routes []Route, sources ...netip.Addr) tunnel.Plan {
	p := tunnel.OneTable(family, cfg.TableBase)
	p.Routes = routesOf(cfg.TableBase, routes)
	if len(routes) > 0 {
		p.Rules = []tunnel.Rule{{Family: family, InDevice: cfg.Device, Table: cfg.TableBase, Priority: cfg.UnmarkedPriority()}}
	}
	for _, source := range sources {
		p.Rules = append(p.Rules, tunnel.Rule{
			Family: family, Src: netip.PrefixFrom(source, source.BitLen()), Table: cfg.TableBase, Priority: cfg.UnmarkedPriority(),
		})
	}
	return p
}

// VIPTable is the routing table of one VIP, which its fwmark selects. Other packages call it the VIP's outward table.
type VIPTable struct {
	Routes []Route
	// OnlyInterface is the interface of all the VIP's packets, or "" if the host's own routes may choose another.
	OnlyInterface string
	// Prohibit rejects the VIP's packets.
	Prohibit bool
}

// VIPTableRoutes returns the plan for the VIPs' own tables. vipTables has each VIP's table. If it is empty, the plan removes all
// such tables from the kernel.
func VIPTableRoutes(cfg tunnel.Config, family inet.Family, vips []tunnel.PolicyRoute, vipTables map[netip.Addr]VIPTable) tunnel.Plan {
	if len(vipTables) == 0 {
		return cfg.Outward(family, nil)
	}
	p := cfg.Outward(family, vips) // the ip rules, without routes
	for _, v := range vips {
		p.Routes = append(p.Routes, routesOf(cfg.OutwardTable(v), vipTables[v.VIP].Routes)...)
		if vipTables[v.VIP].Prohibit {
			p.Routes = append(p.Routes, tunnel.Route{Table: cfg.OutwardTable(v), Dst: defaultPrefix(v.VIP), Type: tunnel.Prohibit})
		}
	}
	return p
}

func routesOf(table int, planned []Route) (routes []tunnel.Route) {
	for _, wanted := range planned {
		r := tunnel.Route{Table: table, Dst: wanted.Dst.Masked(), Device: wanted.Interface}
		if !wanted.Via.IsUnspecified() {
			r.Via = wanted.Via
		}
		if wanted.Interface != "" {
			r.Type = tunnel.Unicast
		}
		routes = append(routes, r)
	}
	return routes
}

// Routers returns the next hops of the host's own default routes of an address family, by interface. A route
// without a router, as through a VPN device, counts only if the interface has no other.
func Routers(family inet.Family) (map[string]netip.Addr, error) {
	hops, err := uplink.DefaultHops(family)
	if err != nil {
		return nil, err
	}
	routers := map[string]netip.Addr{}
	for _, hop := range hops {
		link, err := netlink.LinkByIndex(hop.Index)
		// A route without a router gets the family's unspecified address, which means on-link.
		router := cmp.Or(hop.Router, defaultPrefix(uplink.DefaultRouteProbe(family)).Addr())
		if err != nil || !family.Has(router) {
			continue // the interface has gone, or the router is of the other family, which a Route cannot express
		}
		if name := link.Attrs().Name; !routers[name].IsValid() || routers[name].IsUnspecified() {
			routers[name] = router
		}
	}
	return routers, nil
}

// MainTableDestinations returns the first address of each unicast route in the main table.
func MainTableDestinations() (firsts []netip.Addr, err error) {
	routes, err := uplink.Routes(unix.RT_TABLE_MAIN, unix.RTN_UNICAST)
	for _, r := range routes {
		firsts = append(firsts, r.Dst.Addr())
	}
	return firsts, err
}
