package layer2

import "net/netip"

const (
	// maxUnackedBytes is more than an idle sender sends without an acknowledgement.
	maxUnackedBytes = 64 << 10
	maxConnections  = 10000
)

// TCPProgress has an earlier TCP header of each connection that a TCPSampler has seen, by source and destination. Growing
// sequence numbers prove that packets pass in both directions. An arriving packet alone is no proof: a partner retransmits
// after a cut in one direction.
type TCPProgress map[[2]netip.AddrPort]Acknowledgement

// Advances records a partner's segment. It reports whether the partner has acknowledged more than before, or has sent more than
// it could without getting acknowledgements.
func (p TCPProgress) Advances(a Acknowledgement) bool {
	if len(p) >= maxConnections {
		clear(p)
	}
	connection := [2]netip.AddrPort{a.From, a.To}
	before, known := p[connection]
	advances := known && (int32(a.Ack-before.Ack) > 0 || int32(a.Seq-before.Seq) > maxUnackedBytes)
	if advances || !known {
		p[connection] = a
	}
	return advances
}
