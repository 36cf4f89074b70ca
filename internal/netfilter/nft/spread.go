package nft

import (
	"encoding/binary"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// shares is the number of equal parts into which a port's new connections are divided. Each endpoint of the port gets
// the same number of shares, give or take one.
const shares = 1 << 16

// answers returns the map elements of a spread: for each port, ranges of shares that lead to its endpoints. Adding or
// removing an endpoint changes the elements of that port, and no rule.
func (w *wanted) answers(s netfilter.Spread) elements {
	var list []element
	for _, p := range s.Ports {
		if !w.ours(p.Addr) || p.Affinity != 0 {
			continue
		}
		place := rawPorts(p.Addr, p.Protocol, p.Port)
		for i, to := range p.By {
			first, end := i*shares/len(p.By), (i+1)*shares/len(p.By)
			raw := binary.BigEndian.AppendUint16(to.Addr().AsSlice(), to.Port())
			list = append(list, element{
				key:  key{rawClass(uint32(first)) + place, rawClass(uint32(end-1)) + place},
				data: string(append(raw, 0, 0)),
			})
		}
	}
	return sortElements(list)
}

// spreadRule returns the rule that draws a random share for a connection and translates it to that share's endpoint.
func (w *wanted) spreadRule(answers string) wire.Statement {
	endpoint := w.set(answers, portAnswer).At(w.answerKey()...)
	return wire.All(wire.Protocol.OneOf(portProtocols...), w.family.DNATBy(endpoint))
}

// answerKey has the connection's protocol, because nft 1.0.6 to 1.0.9 cannot load a listing with the packet's.
func (w *wanted) answerKey() []wire.Field {
	return []wire.Field{wire.RandomBelow(shares), w.family.Dst(), wire.ConnProtocol, wire.DstPort}
}

func answersMap(spread string) string { return spread + "-endpoints" }
