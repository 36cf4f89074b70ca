package conntrack

import (
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// Tuple is one direction of a connection. Only ICMP has the last three fields, and
// it has no ports.
type Tuple struct {
	Src, Dst           netip.Addr
	Protocol           uint8
	SrcPort, DstPort   uint16
	ICMPID             uint16
	ICMPType, ICMPCode uint8
}

// echoInverse maps an ICMP echo request's protocol and type to the reply's type and back, as the kernel inverts them
// (nf_conntrack_proto_icmp.c, nf_conntrack_proto_icmpv6.c).
var echoInverse = map[[2]uint8]uint8{
	{unix.IPPROTO_ICMP, 8}:     0,
	{unix.IPPROTO_ICMP, 0}:     8,
	{unix.IPPROTO_ICMPV6, 128}: 129,
	{unix.IPPROTO_ICMPV6, 129}: 128,
}

// Inverse returns the tuple of the reply direction, as it is without NAT.
func (t Tuple) Inverse() Tuple {
	t.Src, t.Dst = t.Dst, t.Src
	t.SrcPort, t.DstPort = t.DstPort, t.SrcPort
	if kind, ok := echoInverse[[2]uint8{t.Protocol, t.ICMPType}]; ok {
		t.ICMPType = kind
	}
	return t
}

// Ports returns the source and the destination port. For ICMP they are the identifier, and the type with the code.
func (t Tuple) Ports() (src, dst uint16) {
	if t.icmp() {
		return t.ICMPID, uint16(t.ICMPType)<<8 | uint16(t.ICMPCode)
	}
	return t.SrcPort, t.DstPort
}

// WithPorts returns a copy with the two values set, in the form that Ports returns them.
func (t Tuple) WithPorts(src, dst uint16) Tuple {
	if t.icmp() {
		t.ICMPID, t.ICMPType, t.ICMPCode = src, uint8(dst>>8), uint8(dst)
	} else {
		t.SrcPort, t.DstPort = src, dst
	}
	return t
}

func (t Tuple) String() string {
	if t.icmp() {
		return fmt.Sprintf("%s > %s icmp id %d", t.Src, t.Dst, t.ICMPID)
	}
	return fmt.Sprintf("%s > %s protocol %d",
		netip.AddrPortFrom(t.Src, t.SrcPort), netip.AddrPortFrom(t.Dst, t.DstPort), t.Protocol)
}

func (t Tuple) icmp() bool {
	return t.Protocol == unix.IPPROTO_ICMP || t.Protocol == unix.IPPROTO_ICMPV6
}

func (t Tuple) family() uint8 {
	if t.Src.Is6() {
		return unix.AF_INET6
	}
	return unix.AF_INET
}

// put appends the tuple as CTA_TUPLE_ORIG or CTA_TUPLE_REPLY.
func (t *Tuple) put(r *netlink.Request, kind uint16) {
	tuple := r.Nest(kind)
	ip := r.Nest(ctaTupleIP)
	putAddr(r, t.Src, ctaIPv4Src, ctaIPv6Src)
	putAddr(r, t.Dst, ctaIPv4Dst, ctaIPv6Dst)
	r.Close(ip)
	proto := r.Nest(ctaTupleProto)
	r.Put(ctaProtoNum, t.Protocol)
	switch t.Protocol {
	case unix.IPPROTO_ICMP:
		r.Put16(ctaProtoICMPID, t.ICMPID)
		r.Put(ctaProtoICMPType, t.ICMPType)
		r.Put(ctaProtoICMPCode, t.ICMPCode)
	case unix.IPPROTO_ICMPV6:
		r.Put16(ctaProtoICMPv6ID, t.ICMPID)
		r.Put(ctaProtoICMPv6Type, t.ICMPType)
		r.Put(ctaProtoICMPv6Code, t.ICMPCode)
	default:
		r.Put16(ctaProtoSrcPort, t.SrcPort)
		r.Put16(ctaProtoDstPort, t.DstPort)
	}
	r.Close(proto)
	r.Close(tuple)
}

func putAddr(r *netlink.Request, a netip.Addr, as4, as6 uint16) {
	if a.Is4() {
		b := a.As4()
		r.Put(as4, b[:]...)
		return
	}
	b := a.As16()
	r.Put(as6, b[:]...)
}
