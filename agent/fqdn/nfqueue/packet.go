package nfqueue

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/checksum"
)

const (
	ipv4Header, ipv6Header, udpHeader, tcpHeader = 20, 40, 8, 20

	flagsAt          = 13 // in the TCP header
	flagSYN, flagRST = 0x02, 0x04
	flagACK          = 0x10
)

var be = binary.BigEndian

// packet is an IP packet with a UDP datagram or a TCP segment. Conntrack has reassembled fragments.
type packet struct {
	raw                  []byte
	protocol             uint8
	src, dst             netip.AddrPort
	transport, payloadAt int // offsets of the transport header and of its payload
}

func parsePacket(raw []byte) (p packet, ok bool) {
	var src, dst netip.Addr
	switch {
	case len(raw) >= ipv4Header && raw[0]>>4 == 4:
		p.protocol, p.transport = raw[9], max(ipv4Header, 4*int(raw[0]&0xf))
		src, dst = netip.AddrFrom4([4]byte(raw[12:])), netip.AddrFrom4([4]byte(raw[16:]))
	case len(raw) >= ipv6Header && raw[0]>>4 == 6:
		p.protocol, p.transport = raw[6], ipv6Header
		for slices.Contains([]uint8{unix.IPPROTO_HOPOPTS, unix.IPPROTO_ROUTING, unix.IPPROTO_DSTOPTS}, p.protocol) && p.transport+2 <= len(raw) {
			p.protocol, p.transport = raw[p.transport], p.transport+8+8*int(raw[p.transport+1])
		}
		src, dst = netip.AddrFrom16([16]byte(raw[8:])), netip.AddrFrom16([16]byte(raw[24:]))
	default:
		return p, false
	}
	switch {
	case p.protocol == unix.IPPROTO_UDP:
		p.payloadAt = p.transport + udpHeader
	case p.protocol == unix.IPPROTO_TCP && p.transport+tcpHeader <= len(raw):
		p.payloadAt = p.transport + max(tcpHeader, 4*int(raw[p.transport+12]>>4))
	default:
		return p, false
	}
	if p.payloadAt > len(raw) {
		return p, false
	}
	p.raw = raw
	p.src, p.dst = netip.AddrPortFrom(src, be.Uint16(raw[p.transport:])), netip.AddrPortFrom(dst, be.Uint16(raw[p.transport+2:]))
	return p, true
}

func (p packet) payload() []byte { return p.raw[p.payloadAt:] }
func (p packet) seq() uint32     { return be.Uint32(p.raw[p.transport+4:]) }
func (p packet) syn() bool       { return p.raw[p.transport+flagsAt]&flagSYN != 0 }

// dataSeq returns the sequence number of the payload's first byte.
func (p packet) dataSeq() uint32 {
	if p.syn() {
		return p.seq() + 1
	}
	return p.seq()
}

// reset returns the segment as a TCP reset.
func (p packet) reset() []byte {
	p.raw = slices.Clone(p.raw)
	p.raw[p.transport+flagsAt] = flagRST | flagACK
	return p.withPayload(nil)
}

// withPayload returns a copy of the packet with another payload, and with its lengths and checksums updated.
func (p packet) withPayload(payload []byte) []byte {
	raw := slices.Concat(p.raw[:p.payloadAt], payload)
	if p.src.Addr().Is4() {
		be.PutUint16(raw[2:], uint16(len(raw)))
		clear(raw[10:12])
		be.PutUint16(raw[10:], checksum.Of(raw[:p.transport]))
	} else {
		be.PutUint16(raw[4:], uint16(len(raw)-ipv6Header))
	}
	segment := raw[p.transport:]
	checksumField := segment[6:8]
	if p.protocol == unix.IPPROTO_TCP {
		checksumField = segment[16:18]
	} else {
		be.PutUint16(segment[4:], uint16(len(segment)))
	}
	clear(checksumField)
	addrs := slices.Concat(p.src.Addr().AsSlice(), p.dst.Addr().AsSlice(), []byte{0, p.protocol})
	pseudoHeader := be.AppendUint16(addrs, uint16(len(segment)))
	sum := checksum.Of(append(pseudoHeader, segment...))
	if sum == 0 && p.protocol == unix.IPPROTO_UDP { // zero means that there is no checksum (RFC 768)
		sum = 0xffff
	}
	be.PutUint16(checksumField, sum)
	return raw
}
