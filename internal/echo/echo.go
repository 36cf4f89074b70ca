// Package echo builds the ICMP echo requests (RFC 792, RFC 4443) of Sallyport's probes.
package echo

import (
	"net/netip"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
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
