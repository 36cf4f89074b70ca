package nft

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// This file compiles a netfilter.Classifier into nftables maps. A packet takes two lookups: its source address gives a class
// number, and that number with the destination gives a mark or a chain. Sources with the same destinations (targets) share a
// class, so the maps do not grow with pods times destinations.
//
// The methods belong to wantedTable, which builds the contents that a table should have. A kernelTable is what it has now.

// entry is an element of a classifier's maps of targets: a range of destinations, and the mark or chain for it. It lacks the
// class number that begins the element's key.
type entry struct {
	first, last string
	data        string
}

// class is a group of source addresses that have the same targets. It holds the map entries of those targets. Classes with
// equal entries are merged.
type class struct {
	entries [targetMaps][]entry // sorted, for each map
	size    int                 // how many sources it has
}

// A classifier has targetMaps maps of targets: one for each protocol with ports, and a last one, at the index byHost, for the
// targets without ports. One map with the protocol in its key would be simpler, but nft 1.0.6 to 1.0.9 cannot load their own
// listing of such a lookup.
const targetMaps, byHost = len(portProtocolNames) + 1, len(portProtocolNames)

var portProtocolNames = [...]string{"tcp", "udp", "sctp"}

func targetMap(classifier string, i int) string {
	if i == byHost {
		return hostsMap(classifier)
	}
	return classifier + "-" + portProtocolNames[i]
}

// source is a source address, in the kernel's binary encoding, and the index of its class.
type source struct {
	raw   string
	class int
}

// compiledClassifier is a classifier whose targets are flattened into disjoint ranges, and whose classes have no numbers yet.
type compiledClassifier struct {
	name                     string
	bySource, byPort, byHost setKind // the key and value types of the maps: of sources, of targets with ports, and without
	classes                  []class
	sources                  []source // sorted
	fallbacks                []source // sorted: a second class for some sources, tried if the first has no match
	defaults                 class    // the class of all addresses that are not in sources
}

// defaultClass is the class number of sources that have no class of their own. It is not the highest number, because nft prints
// 0xffffffff as "root".
const defaultClass = 0xfffffffe

// classifier flattens a classifier's targets and groups its sources. use is the action that looks packets up in it: with use.To
// the maps lead to chains, and without it they hold ct marks.
func (w *wantedTable) classifier(c netfilter.Classifier, use netfilter.Classify) (compiledClassifier, error) {
	out := compiledClassifier{name: c.Name, bySource: sourceClass, byPort: portVerdict, byHost: hostVerdict}
	if c.Inbound {
		// The roles are swapped: a "source" is the local address, protocol and port, and the targets are the callers.
		out.bySource = socketClass
	}
	if use.To == nil {
		out.byPort, out.byHost = portMark, hostMark
	}
	data := func(value uint32) (string, error) {
		if use.To == nil {
			return wire.Native(value), nil
		}
		if to, known := use.To[value]; known {
			return objectName(to), nil
		}
		return "", fmt.Errorf("classifier %s: there is no chain for value %#x", c.Name, value)
	}
	encoding := classEncoding{family: w.family, hasPorts: !c.Inbound && !c.BeforeDNAT}
	if use.To != nil {
		encoding.values = fmt.Sprint(use.To) // sorted by value
	}
	classes, mergedIndex, err := w.classesOf(c.Classes, encoding, data)
	if err != nil {
		return out, err
	}
	defaults, _, err := w.classesOf([][]netfilter.Target{c.DefaultTargets}, encoding, data)
	if err != nil {
		return out, err
	}
	out.defaults = defaults[0]
	out.classes, out.sources = classes, make([]source, 0, len(c.Sources))
	// w.keys yields the index and the binary address of each source that is of this table's address family.
	for i, a := range w.keys(len(c.Sources), func(i int) netip.Addr { return c.Sources[i].Addr }) {
		s := c.Sources[i]
		if c.Inbound {
			a = rawSocket(s.Addr, s.Protocol, s.Port)
		}
		out.sources = append(out.sources, source{a, mergedIndex[s.Class]})
		classes[mergedIndex[s.Class]].size++
		if s.Fallback > 0 { // the index of a second class plus one, or 0 for none
			out.fallbacks = append(out.fallbacks, source{a, mergedIndex[s.Fallback-1]})
			classes[mergedIndex[s.Fallback-1]].size++
		}
	}
	return out, nil
}

// numberClasses assigns each class its number, and builds the maps of each classifier. A class keeps the number that it has
// in the kernel, if it has one.
func (w *wantedTable) numberClasses(have *kernelTable) {
	for _, c := range w.classifiers {
		// before has the kernel's elements of each map of targets. targets gets the wanted ones, in the last Apply's memory.
		var before, targets [targetMaps]elements
		for i := range targets {
			before[i], targets[i] = have.elements[targetMap(c.name, i)], w.cache.buffers[targetMap(c.name, i)][:0]
		}
		ids := classNumbers(c, have.elements[sourcesMap(c.name)], have.elements[fallbacksMap(c.name)], before)
		// data has each class's number as a map value. inOrder has the indexes of the classes that have sources, by rising
		// number.
		data, inOrder := make([]string, len(ids)), make([]int, 0, len(ids))
		for i, id := range ids {
			if data[i] = wire.Native(id); id != 0 {
				inOrder = append(inOrder, i)
			}
		}
		slices.SortFunc(inOrder, func(a, b int) int { return cmp.Compare(ids[a], ids[b]) })
		add := func(c class, id uint32) {
			prefix := rawClass(id)
			for i, entries := range c.entries {
				for _, e := range entries {
					targets[i] = append(targets[i], element{key{prefix + e.first, prefix + e.last}, e.data})
				}
			}
		}
		for _, i := range inOrder {
			add(c.classes[i], ids[i])
		}
		add(c.defaults, defaultClass) // last, because its number is the highest
		// keep makes the list the wanted content of a map, and saves its memory for the next Apply.
		keep := func(name string, k setKind, list elements) {
			w.sets[name], w.cache.buffers[name] = wantedSet{k, list}, list
		}
		keepSources := func(name string, sources []source) {
			list := w.cache.buffers[name][:0]
			for _, s := range sources {
				list = append(list, element{key{s.raw, s.raw}, data[s.class]})
			}
			keep(name, c.bySource, list)
		}
		keepSources(sourcesMap(c.name), c.sources)
		if len(c.fallbacks) > 0 {
			keepSources(fallbacksMap(c.name), c.fallbacks)
		}
		keep(hostsMap(c.name), c.byHost, targets[byHost])
		for i := range portProtocolNames {
			keep(targetMap(c.name, i), c.byPort, targets[i])
		}
	}
}

// valueEncoder encodes a target's value as a map value.
type valueEncoder func(uint32) (string, error)

// classesOf flattens each list of targets and merges equal classes. mergedIndex maps an index of lists to an index of classes.
func (w *wantedTable) classesOf(
	lists [][]netfilter.Target, encoding classEncoding, data valueEncoder,
) (classes []class, mergedIndex []int, err error) {
	known := map[string]int{}
	for _, targets := range lists {
		flat := w.cache.flatten(targets)
		encoded, cached := flat.classes[encoding]
		if !cached {
			if encoded.class, err = w.classOf(flat.boxes, encoding.hasPorts, data); err != nil {
				return nil, nil, err
			}
			encoded.fingerprint = fingerprint(encoded.class)
			if len(flat.classes) >= maxEncodings {
				clear(flat.classes)
			}
			flat.classes[encoding] = encoded
		}
		i, same := known[encoded.fingerprint]
		if !same {
			i = len(classes)
			known[encoded.fingerprint] = i
			classes = append(classes, encoded.class)
		}
		mergedIndex = append(mergedIndex, i)
	}
	return classes, mergedIndex, nil
}

// maxEncodings limits the cached encodings of one list of targets. Each change of the VIPs leaves an outdated one.
const maxEncodings = 4

// classOf encodes disjoint boxes, which are ranges of addresses, protocols and ports, as map entries.
func (w *wantedTable) classOf(boxes []netfilter.Box, hasPorts bool, data valueEncoder) (out class, _ error) {
	for _, b := range boxes {
		if !w.inFamily(b.First) {
			continue
		}
		d, err := data(b.Value)
		if err != nil {
			return out, err
		}
		// Put the box into one of the maps:
		//   - If it includes protocol 255, it comes from a target without ports, because no target names that reserved
		//     protocol. It goes into the map byHost.
		//   - If it is for TCP, UDP or SCTP alone, it goes into that protocol's map. Inbound and BeforeDNAT targets have no
		//     ports, and use only byHost.
		//   - Any other box has the same value as the entry in byHost, and needs none.
		i := slices.IndexFunc(portProtocolNames[:], func(p string) bool { return netfilter.ProtocolNumbers[p] == b.FirstProtocol })
		if b.LastProtocol == 255 {
			out.entries[byHost] = append(out.entries[byHost], entry{wire.Addr(b.First), wire.Addr(b.Last), d})
		} else if i >= 0 && b.LastProtocol == b.FirstProtocol && hasPorts {
			out.entries[i] = append(out.entries[i], entry{rawAddrPort(b.First, b.Ports.First), rawAddrPort(b.Last, b.Ports.Last), d})
		}
	}
	return out, nil
}

// fingerprint returns a string that is equal for classes with equal entries. It sorts the entries in place.
func fingerprint(c class) string {
	compare := func(a, b entry) int {
		return cmp.Or(cmp.Compare(a.first, b.first), cmp.Compare(a.last, b.last), cmp.Compare(a.data, b.data))
	}
	var out []byte
	for _, list := range c.entries {
		slices.SortFunc(list, compare)
		for _, e := range list {
			out = append(out, e.first...)
			out = append(out, e.last...)
			out = append(append(out, e.data...), 0)
		}
		out = append(out, 1)
	}
	return string(out)
}

// classNumbers returns a number for each class, so that a change of one source or target does not renumber the rest. sources,
// fallbacks and targets are the elements that the kernel's maps have now. A class without sources gets 0. Any other gets the
// first of these numbers that is not taken yet:
//   - the number that most of its sources have in the kernel
//   - the number of a class in the kernel with equal entries
//   - the lowest free number
func classNumbers(c compiledClassifier, sources, fallbacks elements, targets [targetMaps]elements) []uint32 {
	// The three reserved numbers start out as taken. unnumbered counts the classes that have sources but no number yet.
	ids, taken, unnumbered := make([]uint32, len(c.classes)), map[uint32]bool{0: true, defaultClass: true, exceptedClass: true}, 0
	for _, class := range c.classes {
		unnumbered += min(1, class.size)
	}
	assign := func(i int, id uint32) {
		if c.classes[i].size > 0 && ids[i] == 0 && !taken[id] {
			ids[i], taken[id] = id, true
			unnumbered--
		}
	}
	for i, id := range commonestNumbers(len(c.classes), c.sources, sources) {
		assign(i, id)
	}
	for i, id := range commonestNumbers(len(c.classes), c.fallbacks, fallbacks) {
		assign(i, id)
	}
	if unnumbered == 0 {
		return ids
	}
	same := numbersByFingerprint(targets)
	for i, class := range c.classes {
		assign(i, same[fingerprint(class)])
	}
	next := uint32(1)
	for i := range c.classes {
		for taken[next] {
			next++
		}
		assign(i, next)
	}
	return ids
}

// numbersByFingerprint returns the numbers of the classes that the kernel has, by their fingerprints.
func numbersByFingerprint(targets [targetMaps]elements) map[string]uint32 {
	kernelClasses := map[uint32]*class{}
	for i, have := range targets {
		for _, e := range have {
			id := wire.Uint32(e.first[:4]) // a key begins with the class number
			if kernelClasses[id] == nil {
				kernelClasses[id] = &class{}
			}
			kernelClasses[id].entries[i] = append(kernelClasses[id].entries[i], entry{e.first[4:], e.last[4:], e.data})
		}
	}
	same := map[string]uint32{}
	for _, id := range slices.Backward(slices.Sorted(maps.Keys(kernelClasses))) {
		same[fingerprint(*kernelClasses[id])] = id
	}
	return same
}

// commonestNumbers returns, for each class, the number that most of its sources have in the kernel, or 0 if the kernel
// has none of them.
func commonestNumbers(classes int, sources []source, have elements) []uint32 {
	type vote struct {
		class int
		id    uint32
	}
	votes := map[vote]int{}
	for _, s := range sources {
		for len(have) > 0 && have[0].first < s.raw {
			have = have[1:]
		}
		if len(have) > 0 && have[0].first == s.raw {
			votes[vote{s.class, nativeValue(have[0].data)}]++
		}
	}
	best, most := make([]uint32, classes), make([]int, classes)
	for v, n := range votes {
		isBetter := n > most[v.class] || (n == most[v.class] && v.id < best[v.class])
		if v.id != 0 && isBetter {
			best[v.class], most[v.class] = v.id, n
		}
	}
	return best
}
