package nft

import (
	"fmt"
	"slices"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// addAddrMaps adds the nftables maps from a ct mark to an SNAT address.
func (w *wantedTable) addAddrMaps(all []netfilter.AddrMap) {
	w.addrMaps = all
	for _, m := range all {
		list := make([]element, 0, len(m.To))
		for mark, addr := range m.To {
			raw := wire.Native(mark)
			list = append(list, element{key{raw, raw}, wire.Addr(addr)})
		}
		w.sets[objectName(m.Name)] = wantedSet{kind: addressOfMark, elements: sortElements(list)}
	}
}

// snat compiles an SNAT action. The address is a.To, or is looked up by the ct mark in the map that a.By names.
func (w *wantedTable) snat(a netfilter.SNAT) (wire.Statement, error) {
	to := wire.Value(wire.Addr(a.To))
	if a.By != "" {
		i := slices.IndexFunc(w.addrMaps, func(m netfilter.AddrMap) bool { return m.Name == a.By })
		if i < 0 {
			return nil, fmt.Errorf("there is no map %s", a.By)
		}
		to = w.set(objectName(a.By), addressOfMark).At(wire.ConnMark.Masked(wire.Native(w.addrMaps[i].Mask)))
	}
	if a.Ports == (netfilter.Ports{}) {
		return w.family.SNAT(to), nil
	}
	return w.family.SNATWithPorts(to, a.Ports.First, a.Ports.Last), nil
}

// connMarkIn compiles the match "ct mark & MASK { VALUES }". It returns nil, which matches every packet, if m is nil.
func connMarkIn(m *netfilter.MaskedValues) wire.Statement {
	if m == nil {
		return nil
	}
	values := make([]string, len(m.Values))
	for i, v := range m.Values {
		values[i] = wire.Native(v)
	}
	return wire.ConnMark.Masked(wire.Native(m.Mask)).OneOf(values...)
}
