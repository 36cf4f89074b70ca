package uplink

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/inet"
)

// rtaNexthopID is RTA_NH_ID (include/uapi/linux/rtnetlink.h). The netlink library knows no nexthop objects, so this file
// builds its own requests. They go to the network namespace of the calling thread.
const rtaNexthopID = 30

// Hop is one next hop of a route.
type Hop struct {
	Index  int        // of its interface
	Router netip.Addr // the zero Addr if the destination is on the link; may be IPv6 for an IPv4 route
}

// Hops returns all next hops of the route to an address, or none if there is no route. A non-zero index restricts the
// lookup to the routes through that interface.
func Hops(to netip.Addr, index int) []Hop {
	return lookUp(to, nl.NewRtAttr(unix.RTA_OIF, nl.Uint32Attr(uint32(index))))
}

// ForwardedHops is Hops for a packet with the fwmark that arrives on the interface with the index. The host's ip rules may send it to
// another table than the host's own packets.
func ForwardedHops(from, to netip.Addr, index int, mark uint32) []Hop {
	inInterface := nl.NewRtAttr(unix.RTA_IIF, nl.Uint32Attr(uint32(index)))
	fwmark := nl.NewRtAttr(unix.RTA_MARK, nl.Uint32Attr(mark))
	return lookUp(to, nl.NewRtAttr(unix.RTA_SRC, from.AsSlice()), inInterface, fwmark)
}

func lookUp(to netip.Addr, selectors ...*nl.RtAttr) []Hop {
	req := nl.NewNetlinkRequest(unix.RTM_GETROUTE, 0)
	req.AddData(&nl.RtMsg{RtMsg: unix.RtMsg{
		Family: inet.FamilyOf(to).AF(), Dst_len: uint8(to.BitLen()), Flags: unix.RTM_F_FIB_MATCH,
	}})
	req.AddData(nl.NewRtAttr(unix.RTA_DST, to.AsSlice()))
	for _, s := range selectors {
		req.AddData(s)
	}
	routes, err := req.Execute(unix.NETLINK_ROUTE, unix.RTM_NEWROUTE)
	if err != nil || len(routes) == 0 {
		return nil
	}
	return hopsOf(routes[0][unix.SizeofRtMsg:], 0)
}

// DefaultHops returns the next hops of all default routes in the main table, the best first. It reads that whole table,
// which may take long.
func DefaultHops(family inet.Family) (hops []Hop, err error) {
	defaults, err := routes(family, unix.RT_TABLE_MAIN, unix.RTN_UNSPEC, func(bits int) bool { return bits == 0 })
	for _, r := range defaults {
		hops = append(hops, r.Hops...)
	}
	return hops, err
}

// HasRouter reports whether the body of a route message has a router, several paths or a nexthop object, as opposed to only an
// interface.
func HasRouter(route []byte) bool {
	attrs, _ := nl.ParseRouteAttr(route[unix.SizeofRtMsg:])
	return slices.ContainsFunc(attrs, func(a syscall.NetlinkRouteAttr) bool {
		return slices.Contains([]uint16{unix.RTA_GATEWAY, unix.RTA_VIA, unix.RTA_MULTIPATH, rtaNexthopID}, a.Attr.Type)
	})
}

// hopsOf decodes the attributes of a route, or those of one path of a multipath route. index is the interface index from the
// path's header, or 0 for a whole route.
func hopsOf(attributes []byte, index int) (hops []Hop) {
	attrs, _ := nl.ParseRouteAttr(attributes)
	hop := Hop{Index: index}
	for _, a := range attrs {
		switch a.Attr.Type {
		case rtaNexthopID: // with nexthop_compat_mode=0, the route has no other next hop attributes
			return objectHops(a.Value)
		case unix.RTA_OIF:
			hop.Index = int(binary.NativeEndian.Uint32(a.Value))
		case unix.RTA_GATEWAY:
			hop.Router, _ = netip.AddrFromSlice(a.Value)
		case unix.RTA_VIA: // begins with the address family
			hop.Router, _ = netip.AddrFromSlice(a.Value[2:])
		case unix.RTA_MULTIPATH:
			for rest := a.Value; len(rest) >= unix.SizeofRtNexthop; {
				path := nl.DeserializeRtNexthop(rest).RtNexthop
				hops = append(hops, hopsOf(rest[unix.SizeofRtNexthop:path.Len], int(path.Ifindex))...)
				rest = rest[path.Len:]
			}
		}
	}
	if hop.Index != 0 {
		hops = append(hops, hop)
	}
	return hops
}

// objectHops returns the next hops of a nexthop object or group.
func objectHops(id []byte) (hops []Hop) {
	req := nl.NewNetlinkRequest(unix.RTM_GETNEXTHOP, 0)
	req.AddRawData(slices.Concat(make([]byte, unix.SizeofNhmsg), nl.NewRtAttr(unix.NHA_ID, id).Serialize()))
	objects, err := req.Execute(unix.NETLINK_ROUTE, unix.RTM_NEWNEXTHOP)
	if err != nil || len(objects) == 0 {
		return nil // the object has gone, and the route with it
	}
	attrs, _ := nl.ParseRouteAttr(objects[0][unix.SizeofNhmsg:])
	var hop Hop
	for _, a := range attrs {
		switch a.Attr.Type {
		case unix.NHA_OIF:
			hop.Index = int(binary.NativeEndian.Uint32(a.Value))
		case unix.NHA_GATEWAY:
			hop.Router, _ = netip.AddrFromSlice(a.Value)
		case unix.NHA_GROUP:
			for member := range slices.Chunk(a.Value, unix.SizeofNexthopGrp) {
				hops = append(hops, objectHops(member[:4])...)
			}
		}
	}
	if hop.Index != 0 {
		hops = append(hops, hop)
	}
	return hops
}
