package layer2

import "net/netip"

const (
	// maxUnackedBytes is more than a TCP sender sends after an idle period before it must wait for an acknowledgement. If a
	// partner's sequence number has grown by more, acknowledgements must have reached it.
	maxUnackedBytes = 64 << 10
	// maxConnections limits the size of a TCPProgress, which is emptied when it is full.
	maxConnections = 10000
)

// TCPProgress has, for each connection that a TCPSampler has seen, the partner's last TCP header that showed progress, or else
// its first. The key is the source and the destination. Growing sequence numbers prove that packets pass in both directions. An
// arriving packet alone is no proof: if only the direction towards the partner is broken, the partner's retransmissions still
// arrive.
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
