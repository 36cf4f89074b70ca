package vxlan

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
)

// From include/uapi/linux/lwtunnel.h and rtnetlink.h; x/sys/unix lacks them. IPv6 uses the same numbers.
const (
	rtaNHID = 30

	lwtunnelIPID    = 1
	lwtunnelIPDst   = 2
	lwtunnelIPSrc   = 3
	lwtunnelIPTTL   = 4
	lwtunnelIPTOS   = 5
	lwtunnelIPFlags = 6
	lwtunnelIPOpts  = 8
)

// withChecksum is TUNNEL_CSUM (include/net/ip_tunnels.h).
var withChecksum = []byte{0, 1}

// noMetricIPv6 is the metric that IPv6 gives a route without one (IP6_RT_PRIO_USER in include/net/ip6_route.h).
const noMetricIPv6 = 1024

// key identifies a route in the kernel, apart from its TOS.
type key struct {
	table  int
	dst    netip.Prefix
	metric int // 0 for the family's default
}

func keyOf(r tunnel.Route) key { return key{r.Table, r.Dst, r.Metric} }

// kernelTypes has the kernel's number for each type of route.
var kernelTypes = [...]uint8{
	tunnel.Throw: unix.RTN_THROW, tunnel.Unicast: unix.RTN_UNICAST,
	tunnel.Prohibit: unix.RTN_PROHIBIT, tunnel.Multicast: unix.RTN_MULTICAST,
}

func kernelType(r tunnel.Route) uint8 {
	if r.Remote.IsValid() {
		return unix.RTN_UNICAST
	}
	return kernelTypes[r.Type]
}

func (k key) compare(other key) int {
	if k.table != other.table {
		return cmp.Compare(k.table, other.table)
	}
	if c := k.dst.Addr().Compare(other.dst.Addr()); c != 0 {
		return c
	}
	return cmp.Or(cmp.Compare(k.dst.Bits(), other.dst.Bits()), cmp.Compare(k.metric, other.metric))
}

// kernelRoute is a route as the kernel lists it.
type kernelRoute struct {
	key
	protocol uint8
	kind     uint8 // such as unix.RTN_THROW
	via      netip.Addr
	src      netip.Addr // the preferred source
	remote   netip.Addr // the outer destination, for a route into the tunnel
	local    netip.Addr // the outer source
	vni      uint64
	oif      int
	mtu      int
	// locked is set if the MTU is locked. IPv6 applies a route's MTU to forwarded packets only then.
	locked bool
	// checksum is set if the outer UDP header gets a checksum. Over IPv6 the far end drops packets without one (RFC
	// 8200, section 8.1).
	checksum bool
	// noTOS is false for a route with a TOS. Such a route can exist beside Sallyport's, with the same key.
	noTOS bool
	// foreignAttrs is set if the route has an attribute that ours never have.
	foreignAttrs bool
	// message is the kernel's own message for the route. Sent back as RTM_DELROUTE, it deletes the route.
	message []byte
}

// routes lists the routes of a family with the given table and protocol; 0 means any. The kernel does the filtering
// (net/ipv4/fib_frontend.c, ip_valid_fib_dump_req). sizeHint is the expected number of routes: growing the list to
// thousands would take as long as reading them.
func (c *conn) routes(family uint8, table int, protocol uint8, sizeHint int) ([]kernelRoute, error) {
	msg := &nl.RtMsg{RtMsg: unix.RtMsg{Family: family, Protocol: protocol}}
	var attrs []*nl.RtAttr
	if table != 0 {
		attrs = append(attrs, attr(unix.RTA_TABLE, u32(table)))
	}
	list := make([]kernelRoute, 0, sizeHint)
	err := c.dump(unix.RTM_GETROUTE, body(msg, attrs...), func() { list = list[:0] }, func(b []byte) {
		// A kernel without IPv6 answers with the routes of every family it has.
		if len(b) < unix.SizeofRtMsg || b[0] != family { // b[0] is rtm_family
			return
		}
		e := decodeRoute(b)
		inTable := table == 0 || e.table == table
		if inTable && (protocol == 0 || e.protocol == protocol) {
			list = append(list, e)
		}
	})
	if errors.Is(err, unix.ENOENT) { // no such table
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	return list, nil
}

func decodeRoute(b []byte) kernelRoute {
	h := nl.DeserializeRtMsg(b)
	e := kernelRoute{
		key:      key{table: int(h.Table)},
		protocol: h.Protocol, kind: h.Type, noTOS: h.Tos == 0,
		message: bytes.Clone(b),
	}
	dst := netip.IPv4Unspecified()
	if h.Family == unix.AF_INET6 {
		dst = netip.IPv6Unspecified()
	}
	encap := 0
	for typ, data := range attributes(b[unix.SizeofRtMsg:]) {
		switch typ {
		case unix.RTA_TABLE:
			e.table = int(asU32(data))
		case unix.RTA_DST:
			dst = asAddr(data)
		case unix.RTA_OIF:
			e.oif = int(asU32(data))
		case unix.RTA_ENCAP_TYPE:
			if len(data) >= 2 {
				encap = int(binary.NativeEndian.Uint16(data))
			}
		case unix.RTA_ENCAP:
			e.decodeEncap(data)
		case unix.RTA_PRIORITY:
			if metric := asU32(data); h.Family != unix.AF_INET6 || metric != noMetricIPv6 {
				e.metric = int(metric)
			}
		case unix.RTA_GATEWAY:
			e.via = asAddr(data)
		case unix.RTA_PREFSRC:
			e.src = asAddr(data)
		case unix.RTA_METRICS:
			for metric, value := range attributes(data) {
				switch {
				case metric == unix.RTAX_MTU:
					e.mtu = int(asU32(value))
				case metric == unix.RTAX_LOCK && asU32(value) == 1<<unix.RTAX_MTU:
					e.locked = true
				default:
					e.foreignAttrs = true
				}
			}
		case unix.RTA_MULTIPATH, unix.RTA_FLOW, unix.RTA_VIA, unix.RTA_NEWDST, rtaNHID:
			e.foreignAttrs = true
		}
	}
	e.dst = netip.PrefixFrom(dst, int(h.Dst_len))
	e.foreignAttrs = e.foreignAttrs || (encap != 0 && encap != encapOf(e.remote))
	return e
}

func (e *kernelRoute) decodeEncap(b []byte) {
	for typ, data := range attributes(b) {
		switch typ {
		case lwtunnelIPID:
			if len(data) == 8 {
				e.vni = binary.BigEndian.Uint64(data)
			}
		case lwtunnelIPDst:
			e.remote = asAddr(data)
		case lwtunnelIPSrc:
			e.local = asAddr(data)
		case lwtunnelIPFlags:
			e.checksum = bytes.Equal(data, withChecksum)
			e.foreignAttrs = e.foreignAttrs || !e.checksum && len(bytes.Trim(data, "\x00")) > 0
		case lwtunnelIPTTL, lwtunnelIPTOS, lwtunnelIPOpts:
			// Sallyport's routes have zero in all of these. A TTL of 0 leaves the choice to the host.
			e.foreignAttrs = e.foreignAttrs || len(bytes.Trim(data, "\x00")) > 0
		}
	}
}

// encapOf returns the type of encapsulation that leads to a remote.
func encapOf(remote netip.Addr) int {
	if remote.Is6() {
		return unix.LWTUNNEL_ENCAP_IP6
	}
	return unix.LWTUNNEL_ENCAP_IP
}

// equals reports whether the kernel's route equals the wanted route r, which has the same key.
func (e *kernelRoute) equals(r tunnel.Route, ourEnd localEnd) bool {
	isAsWeWrite := !e.foreignAttrs && e.noTOS && e.protocol == tunnel.Protocol
	switch {
	case !isAsWeWrite || e.kind != kernelType(r) || e.via != r.Via:
		return false
	case !r.Remote.IsValid(): // not a route into the tunnel
		// The interface is compared only if r names one, because IPv6 gives lo to a route without an interface.
		sameDevice := r.Device == "" || e.oif == ourEnd.devices[r.Device]
		hasNoTunnel := !e.remote.IsValid() && e.mtu == 0
		return hasNoTunnel && sameDevice && e.src == r.Src
	}
	// A route into the tunnel must have what putRoute writes. Only over IPv6 does that include a locked MTU and a UDP checksum.
	over6 := r.Remote.Is6()
	sameEnds := e.remote == r.Remote && e.local == ourEnd.outerSource(r) && !e.src.IsValid()
	sameDevice := e.oif == ourEnd.oif && e.vni == uint64(ourEnd.vni)
	sameOptions := e.mtu == ourEnd.mtu && e.locked == over6 && e.checksum == over6
	return sameEnds && sameDevice && sameOptions
}

func (e *kernelRoute) String() string {
	kind := ""
	if e.kind == unix.RTN_THROW {
		kind = "throw "
	}
	return fmt.Sprintf("route %s%s in table %d (protocol %d)", kind, e.dst, e.table, e.protocol)
}

// putRoute returns the request that adds a route, or replaces the route with its key.
func putRoute(r tunnel.Route, ourEnd localEnd, replace bool) request {
	msg := &nl.RtMsg{RtMsg: unix.RtMsg{
		Family: inet.FamilyOf(r.Dst.Addr()).AF(), Dst_len: uint8(r.Dst.Bits()),
		Protocol: tunnel.Protocol, Scope: unix.RT_SCOPE_UNIVERSE, Type: kernelType(r),
	}}
	attrs := []*nl.RtAttr{attr(unix.RTA_TABLE, u32(r.Table))}
	if r.Dst.Bits() > 0 {
		attrs = append(attrs, attr(unix.RTA_DST, r.Dst.Addr().AsSlice()))
	}
	if r.Device != "" {
		attrs = append(attrs, attr(unix.RTA_OIF, u32(ourEnd.devices[r.Device])))
	}
	if r.Metric != 0 {
		attrs = append(attrs, attr(unix.RTA_PRIORITY, u32(r.Metric)))
	}
	if r.Via.IsValid() {
		msg.Flags = unix.RTNH_F_ONLINK
		attrs = append(attrs, attr(unix.RTA_GATEWAY, r.Via.AsSlice()))
	} else if msg.Type == unix.RTN_UNICAST {
		msg.Scope = unix.RT_SCOPE_LINK
	}
	if r.Src.IsValid() && !r.Remote.IsValid() {
		attrs = append(attrs, attr(unix.RTA_PREFSRC, r.Src.AsSlice()))
	}
	if r.Remote.IsValid() {
		header := []*nl.RtAttr{
			attr(lwtunnelIPID, binary.BigEndian.AppendUint64(nil, uint64(ourEnd.vni))),
			attr(lwtunnelIPDst, r.Remote.AsSlice()),
			attr(lwtunnelIPSrc, ourEnd.outerSource(r).AsSlice()),
		}
		var metrics []*nl.RtAttr
		if ourEnd.mtu != 0 {
			metrics = append(metrics, attr(unix.RTAX_MTU, u32(ourEnd.mtu)))
		}
		if r.Remote.Is6() {
			header = append(header, attr(lwtunnelIPFlags, withChecksum))
			metrics = append(metrics, attr(unix.RTAX_LOCK, u32(1<<unix.RTAX_MTU)))
		}
		attrs = append(attrs,
			attr(unix.RTA_OIF, u32(ourEnd.oif)),
			attr(unix.RTA_ENCAP_TYPE, nl.Uint16Attr(uint16(encapOf(r.Remote)))),
			nest(unix.RTA_ENCAP, header...))
		if len(metrics) > 0 {
			attrs = append(attrs, nest(unix.RTA_METRICS, metrics...))
		}
	}
	verb, flags := "add", uint16(unix.NLM_F_CREATE|unix.NLM_F_EXCL)
	if replace {
		verb, flags = "replace", unix.NLM_F_CREATE|unix.NLM_F_REPLACE
	}
	return request{typ: unix.RTM_NEWROUTE, flags: flags, body: body(msg, attrs...), what: func() string {
		if r.Device != "" {
			return fmt.Sprintf("%s route %s in table %d through %s", verb, r.Dst, r.Table, r.Device)
		}
		if !r.Remote.IsValid() {
			return fmt.Sprintf("%s route %s %s in table %d", verb, r.Type, r.Dst, r.Table)
		}
		from := ""
		if r.Src.IsValid() {
			from = " as " + r.Src.String()
		}
		return fmt.Sprintf("%s route %s in table %d to tunnel end %s%s", verb, r.Dst, r.Table, r.Remote, from)
	}}
}

func deleteRoute(e *kernelRoute) request {
	isPlainUnicast := e.kind == unix.RTN_UNICAST && !e.remote.IsValid()
	return request{
		typ: unix.RTM_DELROUTE, body: e.message, harmless: []unix.Errno{unix.ESRCH, unix.ENOENT},
		// ambiguous means that the kernel may delete another route with the same key, so the result must be checked. For
		// example, IPv6 does not compare the tunnel's remote address (net/ipv6/route.c, ip6_route_del).
		ambiguous: e.foreignAttrs || e.dst.Addr().Is6() || isPlainUnicast,
		what:      func() string { return "remove " + e.String() },
	}
}
