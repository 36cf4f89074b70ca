package segment

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
	"github.com/sallyport/sallyport/internal/uplink"
)

// underlays finds the interfaces that lie under the segment, the VXLAN network between the gateways. An underlay (or uplink) is
// an interface on which the segment's packets, or partners' packets, may arrive. Once found, it stays an underlay for as long as
// it exists, because packets keep arriving on it while its routes are withdrawn.
type underlays struct {
	links           *netlink.Handle
	found           map[int]bool // the indexes of the interfaces found so far
	lastDefaultScan time.Time    // when all interfaces were last checked for a default route
	// scanIsCurrent is true if no link and no default route has changed since lastDefaultScan.
	scanIsCurrent atomic.Bool

	headerless []string // the underlays without Ethernet headers, as of the last find
}

// find returns the names of the underlays, and the smallest of their MTUs. It looks for:
//   - the interface with this host's VXLAN endpoint, cfg.Local
//   - the interfaces that --vip names, such as eth0 in 192.0.2.10@eth0,routed
//   - the interfaces of the default routes, and of the routes to the gateways
func (u *underlays) find(cfg Config, gateways []netip.Addr) (names []string, mtu int, err error) {
	if len(u.found) == 0 {
		if err := u.addInterfaceOf(cfg.Local); err != nil {
			return nil, 0, err
		}
	}
	// The routes to these destinations are looked up below. DefaultRouteProbe is an address whose lookup finds the default route.
	destinations := append(slices.Clone(gateways), uplink.DefaultRouteProbe(inet.FamilyOf(cfg.Local)))
	for _, v := range cfg.VIPs {
		// A gateway uses the interface that --vip names, if there is one. An agent always uses the default route.
		if v.Uplink == "" || cfg.Program == Agent {
			destinations = append(destinations, uplink.DefaultRouteProbe(inet.FamilyOf(v.Addr)))
		} else if link, err := u.links.LinkByName(v.Uplink); err == nil {
			u.found[link.Attrs().Index] = true
		}
	}
	// A lookup finds only the best default route. Finding the others takes a scan of all default routes, which is costly. So scan
	// at most once in verifyEvery, and only after a change.
	scanDefaults := time.Since(u.lastDefaultScan) >= verifyEvery && !u.scanIsCurrent.Swap(true)
	for _, to := range slices.Compact(slices.SortedFunc(slices.Values(destinations), netip.Addr.Compare)) {
		for _, hop := range uplink.Hops(to, 0) { // 0: through any interface
			u.found[hop.Index] = true
		}
		if scanDefaults && to == uplink.DefaultRouteProbe(inet.FamilyOf(to)) { // routers also deliver by an uplink whose default route is only a backup
			indexes, err := uplink.WithDefault(u.links, inet.FamilyOf(to))
			if err != nil {
				u.scanIsCurrent.Store(false)
				return nil, 0, err
			}
			for _, index := range indexes {
				u.found[index] = true
			}
			u.lastDefaultScan = time.Now()
		}
	}
	mtu = math.MaxInt
	u.headerless = nil
	for _, index := range slices.Sorted(maps.Keys(u.found)) {
		link, err := u.links.LinkByIndex(index)
		switch {
		case errors.As(err, &netlink.LinkNotFoundError{}):
			delete(u.found, index)
		case err != nil:
			return nil, 0, fmt.Errorf("read interface %d: %w", index, err)
		// Leave out lo, dummy devices and Sallyport's own devices.
		case link.Attrs().Flags&net.FlagLoopback == 0 && link.Type() != "dummy" && !uplink.IsOurs(link):
			names, mtu = append(names, link.Attrs().Name), min(mtu, link.Attrs().MTU)
			if link.Attrs().EncapType != "ether" {
				u.headerless = append(u.headerless, link.Attrs().Name)
			}
		}
	}
	if len(names) == 0 {
		return nil, 0, errors.New("this host has no uplink: give it a default route, or name the uplink as in --vip ADDRESS@eth0,routed")
	}
	return names, mtu, nil
}

func (u *underlays) addInterfaceOf(local netip.Addr) error {
	addrs, err := listwatch.RetryDump(func() ([]netlink.Addr, error) { return u.links.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("list addresses: %w", err)
	}
	u.found = map[int]bool{}
	for _, a := range addrs {
		if addrOf(a.IP) == local {
			u.found[a.LinkIndex] = true
		}
	}
	return nil
}
