package netfilter

import "net/netip"

// Cover reduces targets to a plain list of sorted, disjoint prefixes. They contain exactly the addresses that some target
// matches, for any protocol and port, and that are not in except.
func Cover(targets []Target, except ...netip.Prefix) (prefixes []netip.Prefix) {
	// Subtract by complements: targets - except = not(not(targets) + except).
	if len(except) > 0 {
		return complement(append(complement(Cover(targets)), except...))
	}
	addresses := make([]Target, len(targets))
	for i, t := range targets {
		addresses[i] = Target{CIDR: t.CIDR, Except: t.Except, Value: 1} // no ports and one value, so that neighbours merge
	}
	for _, b := range Flatten(addresses) {
		prefixes = append(prefixes, Prefixes(b.First, b.Last)...)
	}
	return prefixes
}

// complement returns all other addresses of both families.
func complement(of []netip.Prefix) []netip.Prefix {
	return Cover([]Target{{CIDR: netip.PrefixFrom(netip.IPv4Unspecified(), 0), Except: of}, {
		CIDR: netip.PrefixFrom(netip.IPv6Unspecified(), 0), Except: of,
	}})
}

// Prefixes returns the fewest prefixes that cover the addresses from first to last.
func Prefixes(first, last netip.Addr) (all []netip.Prefix) {
	for first.IsValid() && !last.Less(first) {
		p := netip.PrefixFrom(first, 0)
		for p.Masked().Addr() != first || last.Less(LastOf(p)) {
			p = netip.PrefixFrom(first, p.Bits()+1)
		}
		all = append(all, p)
		first = LastOf(p).Next()
	}
	return all
}
