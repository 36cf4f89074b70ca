package layer2

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// routesLostWith returns the routes that the kernel removes with the address if it is the last IPv4 address of its interface
// (fib_inetaddr_event, net/ipv4/fib_frontend.c). A VIP is that last address on a network in which the hosts have no addresses
// of their own. The result leaves out the routes that should go with the address: the kernel's own, and those with it as their
// source.
func (h *Host) routesLostWith(a address) ([]netlink.Route, error) {
	if !a.addr.Is4() {
		return nil, nil
	}
	if link, err := h.links.LinkByIndex(a.index); err == nil && link.Attrs().Flags&net.FlagUp == 0 {
		// A device that is down, such as HeldDevice, has no routes. Listing them anyway would delay a handover.
		return nil, nil
	}
	all, err := h.addresses()
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(all, func(o address) bool { return o.index == a.index && o.addr.Is4() && o.addr != a.addr }) {
		return nil, nil
	}
	routes, err := listwatch.RetryDump(func() (routes []netlink.Route, _ error) {
		collect := func(r netlink.Route) bool {
			if usesOnly(r, a.index) {
				routes = append(routes, r)
			}
			return true
		}
		// The filter selects all tables. RT_FILTER_OIF would leave out every multipath route.
		err := h.links.RouteListFilteredIter(netlink.FAMILY_V4, &netlink.Route{}, netlink.RT_FILTER_TABLE, collect)
		return routes, err
	})
	if err != nil {
		return nil, fmt.Errorf("list the routes of interface %d: %w", a.index, err)
	}
	goesWithAddr := func(r netlink.Route) bool { return r.Protocol == unix.RTPROT_KERNEL || r.Src.Equal(a.addr.AsSlice()) }
	return slices.DeleteFunc(routes, goesWithAddr), nil
}

// usesOnly reports whether all of a route's next hops are on the interface. A multipath route with a next hop on another
// interface stays in the kernel (fib_sync_down_dev, net/ipv4/fib_semantics.c).
func usesOnly(r netlink.Route, index int) bool {
	if len(r.MultiPath) == 0 {
		return r.LinkIndex == index
	}
	return !slices.ContainsFunc(r.MultiPath, func(hop *netlink.NexthopInfo) bool { return hop.LinkIndex != index })
}

// restoreRoutes adds routes again that were removed with an address. On-link routes come first, because the others
// depend on them.
func (h *Host) restoreRoutes(routes []netlink.Route) error {
	slices.SortStableFunc(routes, func(a, b netlink.Route) int { return -cmp.Compare(a.Scope, b.Scope) })
	var errs []error
	for i := range routes {
		r := &routes[i]
		r.Flags &= int(netlink.FLAG_ONLINK) // only the kernel may set the other flags
		for _, hop := range r.MultiPath {
			hop.Flags &= int(netlink.FLAG_ONLINK)
		}
		err := h.links.RouteAdd(r)
		isNeedless := errors.Is(err, unix.EEXIST) || errors.Is(err, unix.ENETDOWN) || errors.Is(err, unix.ENODEV)
		if err != nil && !isNeedless {
			errs = append(errs, fmt.Errorf("restore route %s, which the kernel removed with its interface's last address: %w", r, err))
		}
	}
	return errors.Join(errs...)
}
