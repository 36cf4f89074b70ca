package wayout

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// PreferUnnumbered returns the shared ways for a host on which they serve only the reverse-path filter. Even a loose filter
// accepts a reply on an interface without an address only if the route back uses that interface. So the destinations of
// such an interface's VIPs replace all other VIPs' ways inside them.
func PreferUnnumbered(plan cluster.Plan, h Host, shared []Way) []Way {
	h.Interfaces = maps.Clone(h.Interfaces)
	maps.DeleteFunc(h.Interfaces, func(_ netip.Addr, iface string) bool { return !slices.Contains(h.Unnumbered, iface) })
	t, _ := planDestinations(plan, h)
	if len(t.ways) == 0 {
		return shared
	}
	others := slices.DeleteFunc(slices.Clone(shared), func(w Way) bool { return t.covers(w.Dst) })
	for _, w := range others {
		t.lead(w, w.Interface)
	}
	return t.withExceptions(plan)
}

// covers reports whether a way contains the whole range.
func (t *table) covers(p netip.Prefix) bool {
	for bits := range p.Bits() + 1 {
		if _, has := t.by[netip.PrefixFrom(p.Addr(), bits).Masked()]; has {
			return true
		}
	}
	return false
}
