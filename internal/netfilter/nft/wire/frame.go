package wire

import (
	"net"
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// This file has the fields and statements that work on single packets, without conntrack: Ethernet addresses, forwarding in
// tables of family netdev, and stateless rewriting of headers.

// MACType is the type of Ethernet addresses.
var MACType = Type{nft: nftables.TypeEtherAddr}

// The addresses of an Ethernet frame, in a table of family netdev. They can be set.
var (
	DstMAC = macField(0)
	SrcMAC = macField(6)
)

// Untagged matches the frames without a VLAN tag. A VLAN's frames also pass the hooks of its parent interface.
var Untagged = payload(expr.PayloadBaseLLHeader, 12, bytesType(2)).IsNot(Big16(unix.ETH_P_8021Q))

// MAC returns the raw form of an Ethernet address.
func MAC(a net.HardwareAddr) string { return string(a) }

func macField(offset uint32) Field {
	f := payload(expr.PayloadBaseLLHeader, int(offset), MACType)
	f.store = func(r uint32) Statement {
		return fromExprs(&expr.Payload{
			OperationType: expr.PayloadWrite, SourceRegister: r, Base: expr.PayloadBaseLLHeader, Offset: offset, Len: 6,
		})
	}
	return f
}

// DstNotLocal matches packets to an address that this host does not have. A table of family netdev needs
// CONFIG_NFT_FIB_NETDEV for it.
var DstNotLocal = All(fromExprs(&expr.Fib{Register: firstRegister, FlagDADDR: true, ResultADDRTYPE: true}), compare(expr.CmpOpNeq, Native(unix.RTN_LOCAL)))

// Send sends the frame out by an interface as it is, in a table of family netdev.
func Send(index int) Statement { return toDevice("fwd", unix.NFTA_FWD_SREG_DEV, index) }

// SendCopy sends a copy of the frame out by an interface, in a table of family netdev.
func SendCopy(index int) Statement { return toDevice("dup", unix.NFTA_DUP_SREG_DEV, index) }

// toDevice returns the nftables expression with that name. attribute is where the expression takes the register that holds the
// interface's index.
func toDevice(name string, attribute uint16, index int) Statement {
	putRegister := func(r *netlink.Request) { r.Put32(attribute, firstRegister) }
	return All(Value(Native(uint32(index))).load(firstRegister), custom(name, putRegister))
}

// RewriteSrc replaces the source address of an IPv4 packet without conntrack, and corrects the packet's checksums.
func RewriteSrc(to netip.Addr) Statement { return rewriteAddr(12, to) }

// RewriteDst is RewriteSrc for the destination address.
func RewriteDst(to netip.Addr) Statement { return rewriteAddr(16, to) }

// rewriteAddr replaces the address at offset in the IPv4 header.
func rewriteAddr(offset uint32, to netip.Addr) Statement {
	return All(Value(Addr(to)).load(firstRegister), fromExprs(&expr.Payload{
		OperationType: expr.PayloadWrite, SourceRegister: firstRegister, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: 4,
		CsumType: expr.CsumTypeInet, CsumOffset: 10, CsumFlags: unix.NFT_PAYLOAD_L4CSUM_PSEUDOHDR,
	}))
}

// RewriteQuotedSrc matches an ICMP error about an IPv4 packet from one address, and makes it one about a packet from another. It
// corrects the ICMP checksum. It leaves the checksum of the quoted IP header, which no kernel verifies.
func RewriteQuotedSrc(from, to netip.Addr) Statement {
	return rewriteQuoted(8+12, netip.PrefixFrom(from, 32), to)
}

// RewriteQuotedDst is RewriteQuotedSrc for an error about a packet to any address of a CIDR.
func RewriteQuotedDst(from netip.Prefix, to netip.Addr) Statement {
	return rewriteQuoted(8+16, from, to)
}

// rewriteQuoted replaces the address at offset in an ICMP error. The offset counts the 8 bytes of the ICMP header, and then the
// address's position in the quoted IP header.
func rewriteQuoted(offset uint32, from netip.Prefix, to netip.Addr) Statement {
	const unreachable, timeExceeded = 3, 11
	return All(Protocol.Is(Byte(unix.IPPROTO_ICMP)), Transport(0, 1).OneOf(Byte(unreachable), Byte(timeExceeded)), Transport(int(offset), 4).Within(from),
		Value(Addr(to)).load(firstRegister), fromExprs(&expr.Payload{
			OperationType: expr.PayloadWrite, SourceRegister: firstRegister, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: 4,
			CsumType: expr.CsumTypeInet, CsumOffset: 2,
		}))
}

// LimitMSS lowers the MSS option of a TCP packet. It never raises it.
func LimitMSS(mss uint16) Statement {
	return All(Value(Big16(mss)).load(firstRegister), fromExprs(&expr.Exthdr{
		SourceRegister: firstRegister, Op: expr.ExthdrOpTcpopt, Type: unix.TCP_MAXSEG, Offset: 2, Len: 2,
	}))
}
