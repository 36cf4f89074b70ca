package nft

import (
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// This file compiles a netfilter.Match into nftables expressions.

// Flags of TCP (RFC 9293, section 3.1).
const fin, syn, rst, ack = 0x01, 0x02, 0x04, 0x10

var (
	isTCP = wire.Protocol.Is(wire.Byte(unix.IPPROTO_TCP))

	states = map[netfilter.State]wire.Statement{
		netfilter.New:         wire.ConnState.HasAny(expr.CtStateBitNEW),
		netfilter.Established: wire.ConnState.HasAny(expr.CtStateBitESTABLISHED),
		netfilter.Invalid:     wire.ConnState.HasAny(expr.CtStateBitINVALID),
		netfilter.Untracked:   wire.ConnState.HasAny(expr.CtStateBitUNTRACKED),
		netfilter.MidStream:   wire.All(wire.ConnState.HasAny(expr.CtStateBitNEW), isTCP, wire.TCPFlags.Masked(wire.Byte(fin|syn|rst|ack)).IsNot(wire.Byte(syn))),
	}
	directions = map[netfilter.Direction]wire.Statement{
		netfilter.Original: wire.ConnDirection.Is(wire.Original),
		netfilter.Reply:    wire.ConnDirection.Is(wire.Reply),
	}
	pings = map[family]map[netfilter.Direction]wire.Statement{
		ipv4: {netfilter.Original: icmp(unix.IPPROTO_ICMP, 8), netfilter.Reply: icmp(unix.IPPROTO_ICMP, 0)},
		ipv6: {netfilter.Original: icmp(unix.IPPROTO_ICMPV6, 128), netfilter.Reply: icmp(unix.IPPROTO_ICMPV6, 129)},
	}
	// innerSrc and innerDst are in the IP header that follows the 16 bytes of UDP and VXLAN-GPE.
	innerSrc = map[family]wire.Field{ipv4: wire.Transport(16+12, 4), ipv6: wire.Transport(16+8, 16)}
	innerDst = map[family]wire.Field{ipv4: wire.Transport(16+16, 4), ipv6: wire.Transport(16+24, 16)}
	// noDNSAnswer tests ANCOUNT and TC (RFC 1035, section 4.1.1), after the 8 bytes of the UDP header.
	noDNSAnswer = wire.All(wire.Transport(14, 2).Is(wire.Big16(0)), wire.Transport(10, 1).Masked(wire.Byte(2)).Is(wire.Byte(0)))
)

func icmp(protocol, kind uint8) wire.Statement {
	return wire.All(wire.Protocol.Is(wire.Byte(protocol)), wire.Transport(0, 1).Is(wire.Byte(kind)))
}

// match returns the rule's matches, the cheapest and most selective first, because every packet that the host forwards,
// ours or not, is tested until one fails. Comparing a register is nearly free, an interface name is a string copy, a
// set is a hash look-up, and a local address is a look-up in the routing table.
func (w *wantedTable) match(m netfilter.Match) wire.Statement {
	first, second := matchMark(m.Mark, m.NotMark), w.matchHeaders(m)
	if m.Mark != nil && m.Mark.Value == 0 { // nearly every packet has no fwmark, so the headers are more selective
		first, second = second, first
	}
	return wire.All(first, second, matchConnection(m), connMarkIn(m.ConnMarkIn), w.matchLookups(m), matchRate(m.Above))
}

// matchRate must be the last match, because each packet that reaches it takes tokens. A packet rate allows a burst of a tenth of
// a second's packets.
func matchRate(r netfilter.Rate) wire.Statement {
	switch {
	case r.PerSecond == 0:
		return nil
	case r.Bytes:
		return wire.AboveBytes(r.PerSecond)
	}
	return wire.AbovePackets(r.PerSecond, uint32(r.PerSecond/10+1))
}

// matchMark matches a fwmark that has the value is, and not the value isNot. Either may be nil.
//
// A mask may have extra bits above Sallyport's own bits (Masked.Field). A fwmark with an extra bit is other software's, and
// counts as the value zero. For example, the mask 0x9f00 has the own bits 0x1f00 and the extra bit 0x8000. The fwmarks 0 and
// 0x8100 both count as zero, so a test for zero cannot be a plain comparison.
func matchMark(is, isNot *netfilter.Masked) (s wire.Statement) {
	zeroWithExtraBits := func(m *netfilter.Masked) bool { return m != nil && m.Value == 0 && m.Field() != m.Mask }
	if zeroWithExtraBits(is) {
		// "Is zero" means: none of the nonzero values of Sallyport's bits. step is the mask's lowest bit.
		var own []string
		for step, value := is.Mask&-is.Mask, is.Field(); value > 0; value -= step {
			own = append(own, wire.Native(value))
		}
		s, is = wire.Mark.Masked(wire.Native(is.Mask)).NoneOf(own...), nil
	}
	if zeroWithExtraBits(isNot) {
		// "Is not zero" means: one of Sallyport's bits is set, and no extra bit.
		s, isNot = wire.All(s, wire.Mark.HasAny(isNot.Field()), wire.Mark.Masked(wire.Native(isNot.Mask&^isNot.Field())).Is(wire.Native(0))), nil
	}
	return wire.All(s, masked(wire.Mark, is, isNot))
}

// masked matches a mark that has the value is, and not the value isNot. Either may be nil.
func masked(mark wire.Field, is, isNot *netfilter.Masked) (s wire.Statement) {
	if is != nil {
		s = mark.Masked(wire.Native(is.Mask)).Is(wire.Native(is.Value))
	}
	if isNot != nil {
		s = append(s, mark.Masked(wire.Native(isNot.Mask)).IsNot(wire.Native(isNot.Value))...)
	}
	return s
}

// source returns the packet's source address, or that of its connection before SNAT.
func (w *wantedTable) source(beforeSNAT bool) wire.Field {
	if beforeSNAT {
		return w.family.OriginalSrc()
	}
	return w.family.Src()
}

func (w *wantedTable) matchHeaders(m netfilter.Match) (s wire.Statement) {
	src, dst := w.source(m.BeforeSNAT), w.family.Dst()
	if m.SrcNet.Bits() > 0 {
		s = append(s, src.Within(m.SrcNet)...)
	}
	if m.DstNet.Bits() > 0 {
		s = append(s, dst.Within(m.DstNet)...)
	}
	if m.Src.IsValid() {
		s = append(s, src.Is(wire.Addr(m.Src))...)
	}
	if m.Dst.IsValid() {
		s = append(s, dst.Is(wire.Addr(m.Dst))...)
	}
	if len(m.Protocol) > 0 {
		s = append(s, wire.Protocol.OneOf(protocols(m.Protocol)...)...)
	}
	if m.SrcPorts != (netfilter.Ports{}) {
		s = append(s, wire.SrcPort.Between(wire.Big16(m.SrcPorts.First), wire.Big16(m.SrcPorts.Last))...)
	}
	if m.SrcPortIn != nil {
		var ports []string
		for _, port := range m.SrcPortIn {
			ports = append(ports, wire.Big16(port))
		}
		s = append(s, wire.SrcPort.OneOf(ports...)...)
	}
	if m.DstPort != 0 {
		s = append(s, wire.DstPort.Is(wire.Big16(m.DstPort))...)
	}
	s = append(s, pings[w.family][m.Ping]...)
	if m.PingSequence != 0 {
		s = append(s, wire.Transport(6, 2).Is(wire.Big16(m.PingSequence))...) // the sequence number of an ICMP echo
	}
	if m.NotReset {
		const rst = 0x04
		s = append(s, wire.TCPFlags.Masked(wire.Byte(rst)).Is(wire.Byte(0))...)
	}
	if m.SYN {
		const syn = 0x02
		s = append(s, wire.TCPFlags.Masked(wire.Byte(syn)).IsNot(wire.Byte(0))...)
	}
	if m.Data {
		// Match only packets that are longer than a TCP keepalive.
		const keepalive = 32 + 1 // a TCP header with timestamps, and the one byte that RFC 9293 allows in a keepalive
		// IPv4's total length includes the IP header. IPv6's payload length does not.
		length, header := wire.Network(2, 2), uint16(20)
		if w.family == wire.IPv6 {
			length, header = wire.Network(4, 2), 0
		}
		s = append(s, length.AtLeast(wire.Big16(header+keepalive+1))...)
	}
	if m.Unicast {
		s = append(s, wire.PacketType.Is(wire.Byte(unix.PACKET_HOST))...)
	}
	if m.NoDNSAnswer {
		s = append(s, noDNSAnswer...)
	}
	if m.DNSQuery != nil {
		s = append(s, matchQueryName(*m.DNSQuery)...)
	}
	if m.Percent != 0 {
		s = append(s, wire.Random.Below(uint32(uint64(m.Percent)<<32/100))...)
	}
	return s
}

func matchConnection(m netfilter.Match) (s wire.Statement) {
	if m.Zone != 0 || m.HostZone {
		s = wire.ConnZone.Is(wire.Zone(m.Zone))
	}
	if m.NotZone != 0 {
		s = append(s, wire.ConnZone.IsNot(wire.Zone(m.NotZone))...)
	}
	s = wire.All(s, states[m.State], directions[m.Direction], masked(wire.ConnMark, m.ConnMark, m.NotConnMark))
	if m.Unconfirmed {
		const confirmed = 1 << 3 // IPS_CONFIRMED
		s = append(s, wire.ConnStatus.Masked(wire.Native(confirmed)).Is(wire.Native(0))...)
	}
	if m.SNATed {
		const sourceNAT = 1 << 4 // IPS_SRC_NAT
		s = append(s, wire.ConnStatus.HasAny(sourceNAT)...)
	}
	if m.DNATed {
		const destinationNAT = 1 << 5 // IPS_DST_NAT
		s = append(s, wire.ConnStatus.HasAny(destinationNAT)...)
	}
	if m.Unselected != "" {
		// The classifier has stored the source's class number in the packet's priority field. 0 means that it has no class.
		s = append(s, wire.Priority.Is(wire.Native(0))...)
	}
	return s
}

// matchLookups returns the matches of interfaces, of sets and of local addresses.
func (w *wantedTable) matchLookups(m netfilter.Match) (s wire.Statement) {
	src, dst := w.source(m.BeforeSNAT), w.family.Dst()
	add := func(name string, match func(string) wire.Statement) {
		if name != "" {
			s = append(s, match(name)...)
		}
	}
	lookUp := func(name string, test func(wire.Set, ...wire.Field) wire.Statement, key ...wire.Field) {
		if name != "" {
			s = append(s, test(wire.Set{Name: objectName(name)}, key...)...)
		}
	}
	add(m.In, wire.In)
	add(m.NotIn, wire.NotIn)
	add(m.Out, wire.Out)
	add(m.NotOut, wire.NotOut)
	if m.Received {
		s = append(s, wire.Received...)
	}
	lookUp(m.NotSenders, wire.Set.Lacks, innerSrc[w.family], src)
	lookUp(m.InnerSrcSet, wire.Set.Has, innerSrc[w.family])
	lookUp(m.InnerDstSet, wire.Set.Has, innerDst[w.family])
	lookUp(m.SrcSet, wire.Set.Has, src)
	lookUp(m.NotSrcSet, wire.Set.Lacks, src)
	lookUp(m.DstSet, wire.Set.Has, dst)
	lookUp(m.OriginalSrcSet, wire.Set.Has, w.family.OriginalSrc())
	lookUp(m.OriginalDstSet, wire.Set.Has, w.family.OriginalDst())
	lookUp(m.NotSrcSocket, wire.Set.Lacks, src, wire.Protocol, wire.SrcPort)
	lookUp(m.InSet, wire.Set.Has, wire.InKey)
	if m.Unprivileged {
		s = append(s, wire.Unprivileged...)
	}
	if m.DstLocal {
		s = append(s, wire.DstLocal...)
	}
	if m.SrcNotLocal {
		s = append(s, wire.SrcNotLocal...)
	}
	if m.WrongInterface {
		s = append(s, wire.WrongInterface...)
	}
	return s
}

func protocols(names netfilter.Protocols) (raw []string) {
	for _, name := range names {
		raw = append(raw, wire.Byte(netfilter.ProtocolNumbers[name]))
	}
	return raw
}
