package layer2

import "net/netip"

const (
	// unacknowledged is more than an idle sender sends without an acknowledgement.
	unacknowledged = 64 << 10
	maxConnections = 10000
)

// Progress follows the connections of a Sample, to prove that packets pass in both directions. An arriving packet alone
// is no proof: a partner retransmits after a cut in one direction.
type Progress map[[2]netip.AddrPort]Acknowledgement

// Advances reports whether the partner has acknowledged more, or has sent more than it could without acknowledgements.
func (p Progress) Advances(a Acknowledgement) bool {
	if len(p) >= maxConnections {
		clear(p)
	}
	connection := [2]netip.AddrPort{a.From, a.To}
	before, known := p[connection]
	advances := known && (int32(a.Ack-before.Ack) > 0 || int32(a.Seq-before.Seq) > unacknowledged)
	if advances || !known {
		p[connection] = a
	}
	return advances
}
