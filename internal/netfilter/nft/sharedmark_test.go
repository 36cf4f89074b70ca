package nft_test

import (
	"fmt"
	"net/netip"
	"testing"

	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// Under the mask 0xf1f, a mark with any of the bits 0xf00 is Cilium's, whatever its cluster ID puts into the field.
func TestAnotherProgramsMarkCountsAsNone(t *testing.T) {
	l := newLab(t)
	none, five := nf.Masked{Mask: 0xf1f}, nf.Masked{Value: 5, Mask: 0xf1f}
	from := nf.Match{In: "pods0", Src: netip.MustParseAddr(pods[0]), Protocol: nf.Protocols{"udp"}}
	chain, want := nf.Chain{Name: "marks", Hook: nf.PreroutingMangle}, map[string]uint64{}
	for mark, ours := range map[uint32]bool{0: false, 1: true, 5: true, 0x1f: true, 0x30394005: true, 0x20: false, 0x30390f05: false, 0x200: false, 0xc05: false} {
		chain.Rules = append(chain.Rules, nf.Rule{Match: from, Action: nf.SetMark{Value: mark, Mask: 0xffffffff}})
		count := func(name string, is, isNot *nf.Masked, matches bool) {
			m := from
			m.Mark, m.NotMark, name = is, isNot, fmt.Sprintf("%s_%x", name, mark)
			chain.Rules = append(chain.Rules, nf.Rule{Match: m, Count: name})
			if want[name] = 0; matches {
				want[name] = 1
			}
		}
		count("none", &none, nil, !ours)
		count("some", nil, &none, ours)
		count("five", &five, nil, ours && mark&0x1f == 5)
	}
	l.apply(nf.Table{Name: tableName, Chains: []nf.Chain{chain}})
	l.send("udp4", pods[0], "10.244.1.1:8080")
	l.expect(want)
}
