package egress

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/internal/uplink"
)

// lookups caches the results of the kernel route lookups of one Routes.Apply. The method outdated repeats them later, to detect
// that the host's routes have changed.
type lookups struct {
	lookUpDevice func(to netip.Addr) string // "" if there is no route

	devices map[netip.Addr]string
	routers map[netip.Addr][]netip.Addr
}

func newLookups(lookUpDevice func(netip.Addr) string) lookups {
	return lookups{lookUpDevice: lookUpDevice, devices: map[netip.Addr]string{}, routers: map[netip.Addr][]netip.Addr{}}
}

// interfaceTo returns the interface by which the host routes to an address. It implements sourceroute.Host.OutInterface.
func (l lookups) interfaceTo(to netip.Addr) string {
	if _, known := l.devices[to]; !known {
		l.devices[to] = l.lookUpDevice(to)
	}
	return l.devices[to]
}

// nextHops returns the routers by which the host routes to an address. It implements sourceroute.Host.NextHops.
func (l lookups) nextHops(to netip.Addr) []netip.Addr {
	if _, known := l.routers[to]; !known {
		l.routers[to] = lookUpRouters(to)
	}
	return l.routers[to]
}

// outdated reports whether the host would now answer one of the lookups differently.
func (l lookups) outdated() bool {
	for to, device := range l.devices {
		if l.lookUpDevice(to) != device {
			return true
		}
	}
	for to, routers := range l.routers {
		if !slices.Equal(lookUpRouters(to), routers) {
			return true
		}
	}
	return false
}

func lookUpRouters(to netip.Addr) (routers []netip.Addr) {
	for _, hop := range uplink.Hops(to, 0) {
		routers = append(routers, hop.Router)
	}
	return routers
}
