package netfilter

import "net/netip"

// Cover returns sorted, disjoint prefixes that contain exactly the addresses that one of the targets matches for some
// protocol and port.
func Cover(targets []Target) (prefixes []netip.Prefix) {
	addresses := make([]Target, len(targets))
	for i, t := range targets {
		addresses[i] = Target{CIDR: t.CIDR, Except: t.Except, Value: 1}
	}
	for _, b := range Flatten(addresses) {
		for first := b.First; first.IsValid() && !b.Last.Less(first); first = LastOf(prefixes[len(prefixes)-1]).Next() {
			p := netip.PrefixFrom(first, 0)
			for p.Masked().Addr() != first || b.Last.Less(LastOf(p)) {
				p = netip.PrefixFrom(first, p.Bits()+1)
			}
			prefixes = append(prefixes, p)
		}
	}
	return prefixes
}
