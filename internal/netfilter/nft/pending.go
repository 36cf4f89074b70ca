package nft

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// Pending compares t with the kernel, and returns the parts that are missing or different there. It changes nothing. Of the
// set elements it reports only those that concern the addresses in about, because other pods come and go all the time.
func (a *Applier) Pending(_ context.Context, t netfilter.Table, about []netip.Addr) ([]netfilter.Pending, error) {
	f := wire.IP(t.Family)
	want, err := compile(t)
	if err != nil {
		return nil, err
	}
	have, err := withConn(func(c *wire.Conn) (*kernelTable, error) {
		have, _, err := read(c, wire.Table{Family: f, Name: t.Name})
		return have, err
	})
	if err != nil {
		return nil, err
	}
	if !have.exists {
		return []netfilter.Pending{{Object: fmt.Sprintf("table %s %s", f, t.Name), Text: "is missing"}}, nil
	}
	// A class is a numbered list of destinations. Use the kernel's numbers, so that set elements can be compared.
	want.numberClasses(have)
	var out []netfilter.Pending
	// add reports a difference. set is true if it is in a set, and false if it is in the table or a chain.
	add := func(set bool, kind, name, format string, args ...any) {
		out = append(out, netfilter.Pending{
			Set: set, Object: fmt.Sprintf("%s %s %s %s", kind, f, t.Name, name), Text: fmt.Sprintf(format, args...),
		})
	}
	if have.flags&^(wire.Owner|wire.Persist) != 0 { // the only other table flag is NFT_TABLE_F_DORMANT
		add(false, "table", "", "is dormant")
	}
	for _, c := range want.chains {
		shape, present := have.chains[c.name]
		switch {
		case !present:
			add(false, "chain", c.name, "is missing")
			continue
		case shape != c.shape:
			add(false, "chain", c.name, "is at another hook or priority")
		}
		for _, l := range c.rules {
			if !slices.Contains(have.rules[c.name], l.comment) { // a rule is identified by its comment
				add(false, "chain", c.name, "rule %q is missing", l.description)
			}
		}
		if len(have.rules[c.name]) > len(c.rules) {
			add(false, "chain", c.name, "has %d rules that are not Sallyport's", len(have.rules[c.name])-len(c.rules))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(want.sets)) {
		declared, present := have.sets[name]
		set := want.sets[name]
		switch {
		case !present:
			add(true, "set", name, "is missing")
			continue
		case !declared.Fits(want.set(name, set.kind)):
			add(true, "set", name, "is of another type")
		}
		elementFilter := want.elementFilter(about, have.elements)
		_, missing := set.elements.diff(have.elements[name])
		for _, e := range missing {
			if elementFilter(set.kind, e.key) {
				add(true, "set", name, "element %s is missing", set.kind.text(f, e.key))
			}
		}
	}
	slices.SortFunc(out, func(a, b netfilter.Pending) int { return strings.Compare(a.String(), b.String()) })
	return slices.Compact(out), nil // one netfilter.Rule may be several rules in the kernel
}

// elementFilter returns a function that reports whether a set element affects the packets of the addresses in about. A classifier
// looks a packet up in two steps: its source address gives a class, and the class and its destination give the result. So these
// elements count:
//
//   - Those whose key has one of the addresses.
//   - The destinations of those addresses' classes, and of defaultClass, which all other sources have.
//   - All elements of the sets that are not about single addresses, such as those keyed by a mark.
func (w *wantedTable) elementFilter(about []netip.Addr, have map[string]elements) func(setKind, key) bool {
	addrs, classes := map[string]bool{}, map[uint32]bool{defaultClass: true}
	for _, a := range about {
		addrs[string(a.AsSlice())] = true
	}
	// Collect the addresses' classes, from the wanted maps and from the kernel's. An address may have a second, fallback class.
	for _, c := range w.classifiers {
		for _, sources := range []elements{w.sets[sourcesMap(c.name)].elements, have[sourcesMap(c.name)], w.sets[fallbacksMap(c.name)].elements, have[fallbacksMap(c.name)]} {
			for _, e := range sources {
				if addrs[c.bySource.addressOf(e.key)] {
					classes[nativeValue(e.data)] = true
				}
			}
		}
	}
	return func(kind setKind, k key) bool {
		switch {
		case kind == counterOfMark || kind == networks:
			return true
		case kind == bucketEndpoint:
			// The key is a bucket, an address, a protocol and a port. All but the address take four bytes each.
			return addrs[k.first[4:len(k.first)-8]]
		case kind == addressOfMark:
			return true
		case kind.isInterval():
			return classes[wire.Uint32(k.first[:4])] // the key begins with the class
		}
		return addrs[kind.addressOf(k)]
	}
}

// addressOf returns the raw address of a key that is an address or a socket. A socket's key ends with the protocol and the port,
// of four bytes each.
func (k setKind) addressOf(e key) string {
	if (k == sockets || k == socketClass) && len(e.first) > 8 {
		return e.first[:len(e.first)-8]
	}
	return e.first
}
