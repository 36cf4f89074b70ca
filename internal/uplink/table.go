package uplink

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netlink"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// Route is a kernel route.
type Route struct {
	Dst      netip.Prefix
	Protocol uint8
	Hops     []Hop // only of a default route
}

// Routes lists a table's routes of one type, such as unix.RTN_UNICAST, in both address families. The kernel does the
// filtering, so that a gateway's routes to thousands of pods cost nothing here.
func Routes(table, kind uint8) ([]Route, error) {
	four, err4 := routes(inet.IPv4, table, kind, func(int) bool { return true })
	six, err6 := routes(inet.IPv6, table, kind, func(int) bool { return true })
	return append(four, six...), errors.Join(err4, err6)
}

// routes is Routes for one address family, and only for the prefix lengths that wanted accepts.
func routes(family inet.Family, table, kind uint8, wanted func(bits int) bool) ([]Route, error) {
	sock, err := netlink.Open(netlink.Config{Protocol: unix.NETLINK_ROUTE})
	if err != nil {
		return nil, err
	}
	defer sock.Close()
	if err := unix.SetsockoptInt(sock.FD(), unix.SOL_NETLINK, unix.NETLINK_GET_STRICT_CHK, 1); err != nil {
		return nil, fmt.Errorf("ask the kernel to filter routes: %w", err)
	}
	var request netlink.Request
	request.Begin(unix.RTM_GETROUTE, unix.NLM_F_DUMP, 0)
	request.Append((&nl.RtMsg{RtMsg: unix.RtMsg{Family: family.AF(), Table: table, Type: kind}}).Serialize()...)
	request.End()
	all, err := listwatch.RetryDump(func() (all []Route, err error) {
		err = sock.Ask(&request, func(message []byte) error {
			// A kernel without IPv6 answers with the routes of the other families.
			if r := nl.DeserializeRtMsg(message); r.Family == family.AF() && r.Table == table && wanted(int(r.Dst_len)) {
				all = append(all, routeOf(r, message[unix.SizeofRtMsg:]))
			}
			return nil
		})
		return all, err
	})
	if err != nil && !errors.Is(err, unix.ENOENT) { // a table exists from its first route on
		return nil, fmt.Errorf("list routes: %w", err)
	}
	return all, nil
}

func routeOf(header *nl.RtMsg, attributes []byte) Route {
	r := Route{Protocol: header.Protocol}
	if header.Dst_len == 0 {
		// A default route has no RTA_DST. Any address of the family, masked to length 0, gives 0.0.0.0/0 or ::/0.
		r.Dst = netip.PrefixFrom(DefaultRouteProbe(inet.FamilyOfAF(header.Family)), 0).Masked()
		r.Hops = hopsOf(attributes, 0)
	}
	_ = netlink.Attributes(attributes, func(kind uint16, value []byte) error { // the kernel's are well formed
		if addr, _ := netip.AddrFromSlice(value); kind == unix.RTA_DST {
			r.Dst = netip.PrefixFrom(addr, int(header.Dst_len))
		}
		return nil
	})
	return r
}
