package wire

import (
	"encoding/binary"
	"math"
	"net/netip"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// Field is a value that an nftables rule loads into a register: a part of the packet, of its metadata or of its conntrack
// entry. Values to compare it with are "raw": strings that hold the bytes as the register has them.
type Field struct {
	typ   Type
	load  func(register uint32) Statement
	store func(register uint32) Statement // nil if the field cannot be set
	// expression describes the field to the nft tool, so that it can list a set declared with "typeof" (see TypesOf). It is user
	// data that the kernel only stores. Few fields have one.
	expression string
}

// firstRegister is where a statement loads its first field. Further fields follow it, four bytes to a register.
const firstRegister = unix.NFT_REG32_00

// Native returns the raw form of a number that the kernel keeps in the host's byte order, such as a mark.
func Native(v uint32) string { return string(binary.NativeEndian.AppendUint32(nil, v)) }

// Big16 returns the raw form of a 16-bit field of a packet, such as a port.
func Big16(v uint16) string { return string(binary.BigEndian.AppendUint16(nil, v)) }

// Byte returns the raw form of an 8-bit field, such as a protocol.
func Byte(v uint8) string { return string([]byte{v}) }

// Addr returns the raw form of an address.
func Addr(a netip.Addr) string { return string(a.AsSlice()) }

// Fields of the packet's metadata and of its connection.
var (
	Mark       = meta(expr.MetaKeyMARK, MarkType)
	Priority   = meta(expr.MetaKeyPRIORITY, ClassType)
	Protocol   = meta(expr.MetaKeyL4PROTO, ProtocolType)
	EtherType  = meta(expr.MetaKeyPROTOCOL, bytesType(2))
	PacketType = meta(expr.MetaKeyPKTTYPE, bytesType(1))
	Random     = meta(expr.MetaKeyPRANDOM, numberType)
	InIndex    = meta(expr.MetaKeyIIF, IndexType)
	inName     = meta(expr.MetaKeyIIFNAME, bytesType(unix.IFNAMSIZ))
	outName    = meta(expr.MetaKeyOIFNAME, bytesType(unix.IFNAMSIZ))

	ConnMark      = conntrack(expr.CtKeyMARK, MarkType)
	ConnState     = conntrack(expr.CtKeySTATE, numberType)
	ConnStatus    = conntrack(expr.CtKeySTATUS, numberType)
	ConnDirection = conntrack(expr.CtKeyDIRECTION, bytesType(1))
	ConnEvents    = conntrack(expr.CtKeyEVENTMASK, numberType)
	ConnZone      = conntrack(expr.CtKeyZONE, bytesType(2))
	ConnProtocol  = conntrack(expr.CtKeyPROTOCOL, ProtocolType).withTypeof(typeofData(ctExpression, unix.NFT_CT_PROTOCOL, math.MaxUint32))

	SrcPort = payload(expr.PayloadBaseTransportHeader, 0, PortType)
	// The last 2 is nft's number for the field dport of a transport header.
	DstPort  = payload(expr.PayloadBaseTransportHeader, 2, PortType).withTypeof(typeofData(payloadExpression, transportHeader, 2))
	TCPFlags = Transport(13, 1)
)

// Zone returns the raw form of a conntrack zone.
func Zone(id uint16) string { return string(binary.NativeEndian.AppendUint16(nil, id)) }

// Values of ConnDirection.
var (
	Original = Byte(0)
	Reply    = Byte(1)
)

func meta(key expr.MetaKey, t Type) Field {
	return Field{typ: t,
		load:  func(r uint32) Statement { return fromExprs(&expr.Meta{Key: key, Register: r}) },
		store: func(r uint32) Statement { return fromExprs(&expr.Meta{Key: key, Register: r, SourceRegister: true}) },
	}
}

func conntrack(key expr.CtKey, t Type) Field {
	return Field{typ: t,
		load:  func(r uint32) Statement { return fromExprs(&expr.Ct{Key: key, Register: r}) },
		store: func(r uint32) Statement { return fromExprs(&expr.Ct{Key: key, Register: r, SourceRegister: true}) },
	}
}

func payload(base expr.PayloadBase, offset int, t Type) Field {
	return Field{typ: t, load: func(r uint32) Statement {
		return fromExprs(&expr.Payload{Base: base, Offset: uint32(offset), Len: t.nft.Bytes, DestRegister: r})
	}}
}

// Network returns bytes of the IP or ARP header.
func Network(offset, size int) Field {
	return payload(expr.PayloadBaseNetworkHeader, offset, bytesType(size))
}

// Transport returns bytes at an offset from the start of the transport header.
func Transport(offset, size int) Field {
	const base = 3 // PROTO_BASE_TRANSPORT_HDR
	typeof := typeofData(payloadExpression, rawHeader, 0, base, uint32(8*offset), uint32(8*size))
	return payload(expr.PayloadBaseTransportHeader, offset, bytesType(size)).withTypeof(typeof)
}

var (
	// The last argument is nft's number for saddr or daddr in that header.
	srcExpression = map[Family]string{
		IPv4: typeofData(payloadExpression, ipHeader, 11), IPv6: typeofData(payloadExpression, ip6Header, 8),
	}
	dstExpression = map[Family]string{
		IPv4: typeofData(payloadExpression, ipHeader, 12), IPv6: typeofData(payloadExpression, ip6Header, 9),
	}
)

// Src returns the source address of a packet of IPv4 or IPv6, or the sender's IP address in ARP.
func (f Family) Src() Field {
	return payload(expr.PayloadBaseNetworkHeader, map[Family]int{IPv4: 12, IPv6: 8, ARP: 14}[f], f.AddrType()).withTypeof(srcExpression[f])
}

// Dst returns the destination address of a packet of IPv4 or IPv6.
func (f Family) Dst() Field {
	return payload(expr.PayloadBaseNetworkHeader, map[Family]int{IPv4: 16, IPv6: 24}[f], f.AddrType()).withTypeof(dstExpression[f])
}

// OriginalDst returns the connection's destination address before DNAT.
func (f Family) OriginalDst() Field {
	return f.original(map[Family]uint32{IPv4: unix.NFT_CT_DST_IP, IPv6: unix.NFT_CT_DST_IP6}[f])
}

// OriginalSrc returns the address that has opened the packet's connection.
func (f Family) OriginalSrc() Field {
	return f.original(map[Family]uint32{IPv4: unix.NFT_CT_SRC_IP, IPv6: unix.NFT_CT_SRC_IP6}[f])
}

func (f Family) original(key uint32) Field {
	return Field{typ: f.AddrType(), load: func(register uint32) Statement {
		return custom("ct", func(r *netlink.Request) {
			r.Put32(unix.NFTA_CT_KEY, key)
			r.Put32(unix.NFTA_CT_DREG, register)
			r.PutRaw(unix.NFTA_CT_DIRECTION, Original)
		})
	}}
}

// Value returns a constant.
func Value(raw string) Field {
	return Field{
		typ:  bytesType(len(raw)),
		load: func(r uint32) Statement { return fromExprs(&expr.Immediate{Register: r, Data: []byte(raw)}) },
	}
}

// RandomBelow returns a number from 0 to n-1, drawn at random for each packet.
func RandomBelow(n uint32) Field {
	return Field{typ: numberType, expression: typeofData(numgenExpression, unix.NFT_NG_RANDOM, n, 0), load: func(r uint32) Statement {
		return fromExprs(&expr.Numgen{Register: r, Modulus: n, Type: unix.NFT_NG_RANDOM})
	}}
}

// then returns a field of type t that loads f, and then runs the expression from change on the same register.
func (f Field) then(t Type, change func(register uint32) expr.Any) Field {
	return Field{typ: t, load: func(r uint32) Statement { return All(f.load(r), fromExprs(change(r))) }}
}

// Bits returns the field's bits under a mask, with the bits of xor inverted.
func (f Field) Bits(mask, xor string) Field {
	return f.then(f.typ, func(r uint32) expr.Any {
		return &expr.Bitwise{SourceRegister: r, DestRegister: r, Len: uint32(len(mask)), Mask: []byte(mask), Xor: []byte(xor)}
	})
}

// Masked returns the field's bits under a mask.
func (f Field) Masked(mask string) Field { return f.Bits(mask, string(make([]byte, len(mask)))) }

// Hash returns a number from 0 to n-1 that depends on the field and the seed alone.
func (f Field) Hash(n, seed uint32) Field {
	return f.then(numberType, func(r uint32) expr.Any {
		return &expr.Hash{
			SourceRegister: r, DestRegister: r, Length: f.typ.nft.Bytes, Modulus: n, Seed: seed, Type: expr.HashTypeJenkins,
		}
	})
}

// ordered returns the field in network byte order, in which the kernel compares ranges.
func (f Field) ordered() Field {
	if !f.typ.hostOrder {
		return f
	}
	return f.then(Type{nft: f.typ.nft}, func(r uint32) expr.Any {
		return &expr.Byteorder{SourceRegister: r, DestRegister: r, Op: expr.ByteorderHton, Len: f.typ.nft.Bytes, Size: f.typ.nft.Bytes}
	})
}

// SetTo returns the action that gives the field a value.
func (f Field) SetTo(value Field) Statement {
	return All(value.load(firstRegister), f.store(firstRegister))
}
