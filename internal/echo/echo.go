// Package echo builds and reads the ICMP echo messages (RFC 792, RFC 4443) of Sallyport's probes.
package echo

import (
	"encoding/binary"
	"net/netip"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"

	"github.com/sallyport/sallyport/internal/inet"
)

// Request is a ping.
type Request struct {
	// From is part of the checksum in IPv6. It may be zero for a raw ICMPv6 socket, where the kernel computes the checksum.
	From, To     netip.Addr
	ID, Sequence uint16
	Data         []byte
}

// Marshal returns the ICMP message, without an IP header.
func (r Request) Marshal() []byte {
	m := icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{ID: int(r.ID), Seq: int(r.Sequence), Data: r.Data}}
	var pseudoHeader []byte
	if r.To.Is6() {
		m.Type = ipv6.ICMPTypeEchoRequest
		pseudoHeader = icmp.IPv6PseudoHeader(r.From.AsSlice(), r.To.AsSlice())
	}
	message, _ := m.Marshal(pseudoHeader) // only an unknown type fails
	return message
}

// HeaderSize is the size in bytes of an echo message without data.
const HeaderSize = 8

// Parse returns the identifier and the data of an ICMP message without an IP header. ok is false if the message is too short.
// The caller must know that it is an echo message.
func Parse(message []byte) (id uint16, data []byte, ok bool) {
	if len(message) < HeaderSize {
		return 0, nil, false
	}
	return binary.BigEndian.Uint16(message[4:]), message[HeaderSize:], true
}

// IsReply reports whether an ICMP message without an IP header answers an echo request with the identifier.
func IsReply(message []byte, family inet.Family, id uint16) bool {
	reply := byte(ipv4.ICMPTypeEchoReply)
	if family == inet.IPv6 {
		reply = byte(ipv6.ICMPTypeEchoReply)
	}
	got, _, ok := Parse(message)
	return ok && message[0] == reply && got == id
}
