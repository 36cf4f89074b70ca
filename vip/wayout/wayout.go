// Package wayout makes packets with a VIP as source leave by the VIP's own interface when the host would send them by
// another. They go to the next hop of that interface's own default route.
//
// One routing table for each address family has the destinations, and one ip rule sends packets from the tunnel to that
// table. The host's own packets follow the host's own routes.
package wayout

import (
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/uplink"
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
	hops, err := uplink.DefaultHops(v6)
	if err != nil {
		return nil, err
	}
	routers := map[string]netip.Addr{}
	for _, hop := range hops {
		link, err := netlink.LinkByIndex(hop.Index)
		if err != nil || !hop.Router.IsValid() || hop.Router.Is6() != v6 {
			continue // the interface has gone, or a Way cannot have this next hop
		}
		if name := link.Attrs().Name; !routers[name].IsValid() {
			routers[name] = hop.Router
		}
	}
	return routers, nil
}

// Routed returns the first address of each unicast route in the main table.
func Routed() (firsts []netip.Addr, err error) {
	routes, err := uplink.Routes(unix.RT_TABLE_MAIN, unix.RTN_UNICAST)
	for _, r := range routes {
		firsts = append(firsts, r.Dst.Addr())
	}
	return firsts, err
}
