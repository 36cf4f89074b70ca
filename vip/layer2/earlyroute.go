package layer2

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

const (
	localRoutePollEvery = 50 * time.Microsecond
	localRouteTimeout   = 100 * time.Millisecond
)

// addEarlyRoute adds a local route for an IPv6 address that is about to be added. The kernel adds its own local route later, in a
// work queue (addrconf_dad_work, net/ipv6/addrconf.c), and packets that arrive in between would be lost. cleanUp removes our
// route if the kernel's appears within localRouteTimeout. Otherwise our route is removed later: when RenewLifetime next extends
// the address's lifetime, or when the address is removed.
func (h *Host) addEarlyRoute(e InterfaceAddr) (cleanUp func(), err error) {
	route := earlyRoute(e.Addr, e.Index)
	if err := h.links.RouteAdd(route); err != nil && !errors.Is(err, unix.EEXIST) {
		if errors.Is(err, unix.EACCES) {
			return nil, fmt.Errorf("add %s on %s: IPv6 is off there: set the sysctl net.ipv6.conf.%s.disable_ipv6 to 0",
				e.Addr, e.Interface, e.Interface)
		}
		return nil, fmt.Errorf("add a local route for %s on %s: %w", e.Addr, e.Interface, err)
	}
	return func() {
		for begun := time.Now(); time.Since(begun) < localRouteTimeout; time.Sleep(localRoutePollEvery) {
			if h.retireEarlyRoute(e) {
				return
			}
		}
	}, nil
}

// retireEarlyRoute removes our route if the kernel has added its own, and reports whether the kernel has.
func (h *Host) retireEarlyRoute(e InterfaceAddr) bool {
	routes, err := h.links.RouteGet(e.Addr.AsSlice())
	isKernels := func(r netlink.Route) bool { return r.Type == unix.RTN_LOCAL && r.Protocol == unix.RTPROT_KERNEL }
	if err != nil || len(routes) == 0 || !isKernels(routes[0]) {
		return false
	}
	_ = h.links.RouteDel(earlyRoute(e.Addr, e.Index)) // it may be gone
	return true
}

func earlyRoute(addr netip.Addr, index int) *netlink.Route {
	return &netlink.Route{
		Dst: &net.IPNet{IP: addr.AsSlice(), Mask: net.CIDRMask(128, 128)}, LinkIndex: index,
		// The kernel's own route has the priority 0, and so wins once it exists.
		Table: unix.RT_TABLE_LOCAL, Type: unix.RTN_LOCAL, Protocol: tunnel.Protocol, Priority: 1024,
	}
}

// reapEarlyRoutes removes the early routes that a killed process left.
func (h *Host) reapEarlyRoutes() error {
	ours := &netlink.Route{Table: unix.RT_TABLE_LOCAL, Protocol: tunnel.Protocol}
	routes, err := listwatch.RetryDump(func() ([]netlink.Route, error) {
		return h.links.RouteListFiltered(netlink.FAMILY_V6, ours, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_PROTOCOL)
	})
	if err != nil {
		return fmt.Errorf("list the routes of this host's own addresses: %w", err)
	}
	var errs []error
	for i := range routes {
		if err := h.links.RouteDel(&routes[i]); err != nil && !errors.Is(err, unix.ESRCH) {
			errs = append(errs, fmt.Errorf("remove route %s: %w", routes[i], err))
		}
	}
	return errors.Join(errs...)
}
