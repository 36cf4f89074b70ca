package nft

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// A classifier looks a packet up in two steps (see class.go). The source address gives a class number, and that number and the
// destination give the result. This file implements Classifier.Except, the destinations that must never match.

// exceptedClass is the class number given to packets with such a destination. No map has an entry for it, so they match no
// target.
const exceptedClass = defaultClass - 1

// except adds the nftables sets for Classifier.Except, and returns the statements that look a packet's destination up in
// them. Classifiers with the same exceptions share the sets.
//
// There is one hash set for each prefix length, and the packet's destination is masked to that length for the lookup. A cluster
// has thousands of excepted CIDRs but few lengths, such as /32 for the nodes and /24 for their pod CIDRs. A new node then only
// adds its own elements. In one set of intervals, it would also have to merge or split the adjacent intervals.
func (w *wantedTable) except(c netfilter.Classifier, all []netfilter.Classifier) (lookups []wire.Statement) {
	// Shared sets are named after the first classifier that has these exceptions.
	owner := all[slices.IndexFunc(all, func(other netfilter.Classifier) bool { return slices.Equal(other.Except, c.Except) })]
	if shared, made := w.exceptions[owner.Name]; made {
		return shared
	}
	var sizes [129]int // the number of exceptions of each prefix length, 0 to 128
	for _, p := range c.Except {
		sizes[p.Bits()]++
	}
	byLength := map[int][]element{}
	nameOf := func(bits int) string { return fmt.Sprintf("%s-except-%d", owner.Name, bits) }
	// w.keys yields the index and the binary address of each exception that is of this table's address family.
	for i, raw := range w.keys(len(c.Except), func(i int) netip.Addr { return c.Except[i].Addr() }) {
		bits := c.Except[i].Bits()
		list := byLength[bits]
		if list == nil {
			list = w.cache.buffer(nameOf(bits), sizes[bits])
		}
		byLength[bits] = append(list, element{key: key{raw, raw}}) // a key is a range from first to last, here of one value
	}
	for _, bits := range slices.Sorted(maps.Keys(byLength)) {
		name := nameOf(bits)
		w.sets[name] = wantedSet{kind: networks, elements: sortElements(byLength[bits])}
		dst := w.family.Dst()
		if size := 8 * len(byLength[bits][0].first); bits < size {
			dst = dst.Masked(string(net.CIDRMask(bits, size)))
		}
		lookups = append(lookups, w.set(name, networks).Has(dst))
	}
	return lookups
}
