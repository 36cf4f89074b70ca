package tcx

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/inet"
	rtnetlink "github.com/sallyport/sallyport/internal/netlink"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
	"github.com/sallyport/sallyport/internal/uplink"
)

// Interfaces lists the ifindexes to which the fast path's BPF programs are attached, padded with zeros. Its length must equal
// MOST_UNDERLAYS in tunnel.h. Packets on any further interface take the normal path through netfilter.
type Interfaces [4]uint32

// All returns the indexes.
func (is Interfaces) All() (indexes []int) {
	for _, index := range is {
		if index != 0 {
			indexes = append(indexes, int(index))
		}
	}
	return indexes
}

// findUnderlays returns the interfaces that carry the tunnel's packets. Normally that is the one with the node's address,
// local. If that is lo or a dummy, as on a host with two uplinks, it returns the interfaces of the default route. It ignores
// the tunnel device, whose index is tunnel. If the programs can be attached to none of them, why gives the reason.
func findUnderlays(local netip.Addr, tunnel int) (found Interfaces, why string, err error) {
	owners, err := listwatch.RetryDump(func() ([]int, error) { return interfacesWith(local) })
	if err != nil {
		return found, "", fmt.Errorf("list addresses: %w", err)
	}
	var indexes []int
	for _, index := range owners {
		if index == tunnel {
			continue
		}
		l, err := netlink.LinkByIndex(index)
		switch {
		case err != nil:
			return found, "", fmt.Errorf("read interface %d: %w", index, err)
		case l.Attrs().Flags&net.FlagLoopback != 0 || l.Type() == "dummy":
			indexes = append(indexes, defaultInterfaces(inet.FamilyOf(local))...)
		default:
			indexes = append(indexes, index)
		}
	}
	rejected := map[string]string{}
	if found, err = usableOf(indexes, rejected); err != nil || found[0] != 0 {
		return found, "", err
	}
	return found, whyNoUnderlays(local, rejected), nil
}

// whyNoUnderlays picks one reason from those of the rejected interfaces. It picks the same one each time, so that the status
// does not change between two scans of the same host.
func whyNoUnderlays(local netip.Addr, rejected map[string]string) string {
	for _, name := range slices.Sorted(maps.Keys(rejected)) {
		if rejected[name] == whyFiltered {
			return name + ": " + whyFiltered
		}
	}
	return fmt.Sprintf("%s is on no Ethernet interface", local)
}

// eachAddress calls each for the host's addresses of a family. Call it through listwatch.RetryDump, because a change of the
// addresses can interrupt the dump.
func eachAddress(family int, each func(rtnetlink.Address)) error {
	socket, err := rtnetlink.Open(rtnetlink.Config{Protocol: unix.NETLINK_ROUTE})
	if err != nil {
		return err
	}
	defer socket.Close()
	return socket.Addresses(uint8(family), 0, each)
}

// interfacesWith returns the interfaces that have the address.
func interfacesWith(addr netip.Addr) (indexes []int, _ error) {
	err := eachAddress(nl.GetIPFamily(addr.AsSlice()), func(a rtnetlink.Address) {
		if a.Addr == addr {
			indexes = append(indexes, a.Index)
		}
	})
	return indexes, err
}

// defaultInterfaces returns the interfaces of the next hops of a family's default route.
func defaultInterfaces(family inet.Family) (indexes []int) {
	for _, hop := range uplink.Hops(uplink.DefaultRouteProbe(family), 0) {
		indexes = append(indexes, hop.Index)
	}
	return indexes
}

// usable is usableOf for a named interface, or for those of a family's default route if the name is "".
func usable(name string, family inet.Family, rejected map[string]string) (Interfaces, error) {
	if name == "" {
		return usableOf(defaultInterfaces(family), rejected)
	}
	l, err := netlink.LinkByName(name)
	if err != nil {
		return Interfaces{}, fmt.Errorf("find %s: %w", name, err)
	}
	return usableOf([]int{l.Attrs().Index}, rejected)
}

// usableOf returns those of the interfaces to which the programs can be attached: Ethernet interfaces without other software's
// tc filters or BPF programs. It adds the others to rejected, by name, with the reason.
func usableOf(indexes []int, rejected map[string]string) (found Interfaces, err error) {
	n := 0
	for _, index := range slices.Compact(slices.Sorted(slices.Values(indexes))) {
		l, err := netlink.LinkByIndex(index)
		if err != nil {
			return found, fmt.Errorf("read interface %d: %w", index, err)
		}
		if !isEthernet(l.Attrs()) {
			rejected[l.Attrs().Name] = whyNoEthernet
			continue
		}
		filtered, err := hasForeignFilters(index)
		switch {
		case err != nil:
			return found, err
		case filtered:
			rejected[l.Attrs().Name] = whyFiltered
		case n < len(found):
			found[n] = uint32(index)
			n++
		}
	}
	return found, nil
}
