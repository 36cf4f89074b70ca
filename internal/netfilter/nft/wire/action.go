package wire

import (
	"net/netip"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netlink"
)

// This file has the statements that act on a packet: verdicts, counters, NAT and forwarding.

// Actions without arguments.
var (
	Drop       = fromExprs(&expr.Verdict{Kind: expr.VerdictDrop})
	Accept     = fromExprs(&expr.Verdict{Kind: expr.VerdictAccept})
	Return     = fromExprs(&expr.Verdict{Kind: expr.VerdictReturn})
	NoTrack    = fromExprs(&expr.Notrack{})
	Masquerade = fromExprs(&expr.Masq{})
	// Reset drops a TCP packet and sends its sender a reset.
	Reset = fromExprs(&expr.Reject{Type: unix.NFT_REJECT_TCP_RST})
	// ClampMSS lowers the MSS option of a TCP packet to that of its route.
	ClampMSS = fromExprs(
		&expr.Rt{Register: firstRegister, Key: expr.RtTCPMSS},
		&expr.Byteorder{SourceRegister: firstRegister, DestRegister: firstRegister, Op: expr.ByteorderHton, Len: 2, Size: 2},
		&expr.Exthdr{SourceRegister: firstRegister, Op: expr.ExthdrOpTcpopt, Type: unix.TCP_MAXSEG, Offset: 2, Len: 2},
	)
)

// Goto continues in a chain and does not come back.
func Goto(chain string) Statement {
	return fromExprs(&expr.Verdict{Kind: expr.VerdictGoto, Chain: chain})
}

// Jump continues in a chain, and then with the next rule.
func Jump(chain string) Statement {
	return fromExprs(&expr.Verdict{Kind: expr.VerdictJump, Chain: chain})
}

// Count counts the packet in a named counter.
func Count(counter string) Statement {
	return fromExprs(&expr.Objref{Type: unix.NFT_OBJECT_COUNTER, Name: counter})
}

// Reject drops the packet and sends its sender the ICMP error "port unreachable": code 3 in ICMP, and 4 in ICMPv6.
func (f Family) Reject() Statement {
	return fromExprs(&expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: map[Family]uint8{IPv4: 3, IPv6: 4}[f]})
}

// UndoDNAT gives a TCP packet the destination address and port that its connection had before DNAT, and corrects the checksums.
func (f Family) UndoDNAT() Statement {
	const ipv4Checksum, tcpChecksum = 10, 16 // offsets in their headers
	address := &expr.Payload{
		OperationType: expr.PayloadWrite, SourceRegister: firstRegister, Base: expr.PayloadBaseNetworkHeader,
		Offset: 24, Len: 16, CsumFlags: unix.NFT_PAYLOAD_L4CSUM_PSEUDOHDR,
	}
	if f == IPv4 {
		address.Offset, address.Len = 16, 4
		address.CsumType, address.CsumOffset = expr.CsumTypeInet, ipv4Checksum
	}
	port := &expr.Payload{
		OperationType: expr.PayloadWrite, SourceRegister: firstRegister, Base: expr.PayloadBaseTransportHeader,
		Offset: 2, Len: 2, CsumType: expr.CsumTypeInet, CsumOffset: tcpChecksum,
	}
	originalPort := f.original(unix.NFT_CT_PROTO_DST)
	return All(f.OriginalDst().load(firstRegister), fromExprs(address), originalPort.load(firstRegister), fromExprs(port))
}

// The registers for the ports of a NAT statement. A register has 4 bytes, so the first port comes after the 16 bytes that an
// address may need.
const firstPortRegister, lastPortRegister = firstRegister + 4, firstRegister + 8

// SNAT translates the source address.
func (f Family) SNAT(to Field) Statement {
	return All(to.load(firstRegister), fromExprs(&expr.NAT{
		Type: expr.NATTypeSourceNAT, Family: uint32(f), RegAddrMin: firstRegister,
	}))
}

// SNATWithPorts translates the source address, and the source port to one from first to last.
func (f Family) SNATWithPorts(to Field, first, last uint16) Statement {
	return All(to.load(firstRegister), Value(Big16(first)).load(firstPortRegister), Value(Big16(last)).load(lastPortRegister), fromExprs(&expr.NAT{
		Type: expr.NATTypeSourceNAT, Family: uint32(f), RegAddrMin: firstRegister,
		RegProtoMin: firstPortRegister, RegProtoMax: lastPortRegister, Specified: true,
	}))
}

// DNAT translates the destination address and port.
func (f Family) DNAT(to netip.AddrPort) Statement {
	port := Value(Big16(to.Port()))
	return All(Value(Addr(to.Addr())).load(firstRegister), port.load(firstPortRegister), f.dnat(firstPortRegister))
}

// KeepDestination DNATs the connection to the destination that it already has, so that no later NAT chain can change it.
func (f Family) KeepDestination() Statement {
	return All(f.Dst().load(firstRegister), fromExprs(&expr.NAT{
		Type: expr.NATTypeDestNAT, Family: uint32(f), RegAddrMin: firstRegister,
	}))
}

// DNATBy translates the destination to a map's value, which is an address and a port. The port lands in the register after the
// address.
func (f Family) DNATBy(value Field) Statement {
	return All(value.load(firstRegister), f.dnat(firstRegister+f.AddrType().nft.Bytes/4))
}

func (f Family) dnat(portRegister uint32) Statement {
	return fromExprs(&expr.NAT{
		Type: expr.NATTypeDestNAT, Family: uint32(f), RegAddrMin: firstRegister, RegProtoMin: portRegister, Specified: true,
	})
}

// Forward sends the packet to a neighbour on the interface with that index. It is valid only in a table of family netdev.
func Forward(neighbour netip.Addr, index int) Statement {
	const addrRegister = firstRegister + 4
	const sregAddr, nfproto = 2, 3 // NFTA_FWD_SREG_ADDR, NFTA_FWD_NFPROTO
	return All(Value(Native(uint32(index))).load(firstRegister), Value(Addr(neighbour)).load(addrRegister), custom("fwd", func(r *netlink.Request) {
		r.Put32(unix.NFTA_FWD_SREG_DEV, firstRegister)
		r.Put32(sregAddr, addrRegister)
		r.Put32(nfproto, uint32(IP(inet.FamilyOf(neighbour))))
	}))
}
