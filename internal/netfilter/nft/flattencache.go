package nft

import (
	"hash/maphash"
	"slices"

	"github.com/sallyport/sallyport/internal/netfilter"
)

// flattenCache keeps the results of netfilter.Flatten, which turns a list of overlapping destinations (targets) into
// disjoint ranges (boxes), from one Apply to the next. A change of one route leaves the other lists as they were, and
// flattening a list takes far longer than comparing it.
type flattenCache struct {
	seed maphash.Seed
	// The results that the previous and the current Apply have used, by the hash of the targets.
	previous, current map[uint64]flatTargets
	// buffers holds the elements of large nftables sets and maps, by name. Each Apply reuses their memory.
	buffers    map[string]elements
	queryRules map[queryRuleKey][]kernelRule // compiled rules that match a DNS query name
}

// flatTargets is the input and the result of one call of netfilter.Flatten.
type flatTargets struct {
	targets []netfilter.Target
	boxes   []netfilter.Box
	classes map[classEncoding]encodedClass // the boxes as map entries
}

// classEncoding is all that a class's map entries depend on, besides its targets.
type classEncoding struct {
	family   family
	hasPorts bool
	values   string // the chain of each value, or "" if the values are marks
}

type encodedClass struct {
	class
	fingerprint string
}

func newFlattenCache() *flattenCache {
	return &flattenCache{
		seed: maphash.MakeSeed(), current: map[uint64]flatTargets{},
		buffers: map[string]elements{}, queryRules: map[queryRuleKey][]kernelRule{},
	}
}

// largeSet is the number of elements from which a set's buffer is kept for reuse. Smaller sets come and go with routes, and
// their buffers would pile up.
const largeSet = 1000

// buffer returns an empty list with room for the n elements of a set. The list is valid until the next Apply.
func (f *flattenCache) buffer(set string, n int) elements {
	if n < largeSet {
		return make(elements, 0, n)
	}
	f.buffers[set] = slices.Grow(f.buffers[set][:0], n)
	return f.buffers[set]
}

// startApply must be called before a table is compiled. It drops the cached results that the last Apply has not used.
func (f *flattenCache) startApply() {
	f.previous, f.current = f.current, make(map[uint64]flatTargets, len(f.current))
}

// flatten returns the result of netfilter.Flatten(targets), from the cache if possible. The caller must not change the boxes.
func (f *flattenCache) flatten(targets []netfilter.Target) flatTargets {
	targetsHash := f.hash(targets)
	cached, found := f.current[targetsHash]
	if !found {
		cached, found = f.previous[targetsHash]
	}
	if !found || !slices.EqualFunc(cached.targets, targets, sameTarget) {
		cached = flatTargets{boxes: netfilter.Flatten(targets), classes: map[classEncoding]encodedClass{}}
		for _, t := range targets { // deep copies, because the caller may change its targets later
			t.Except, t.Ports = slices.Clone(t.Except), slices.Clone(t.Ports)
			cached.targets = append(cached.targets, t)
		}
	}
	f.current[targetsHash] = cached
	return cached
}

// hash leaves out Except and Tier. That is safe, because flatten compares the targets in full before it uses a cached result.
func (f *flattenCache) hash(targets []netfilter.Target) uint64 {
	var h maphash.Hash
	h.SetSeed(f.seed)
	for _, t := range targets {
		maphash.WriteComparable(&h, t.CIDR)
		maphash.WriteComparable(&h, t.Value)
		for _, p := range t.Ports {
			maphash.WriteComparable(&h, p)
		}
	}
	return h.Sum64()
}

func sameTarget(a, b netfilter.Target) bool {
	sameResult := a.Value == b.Value && a.Tier == b.Tier
	sameLists := slices.Equal(a.Except, b.Except) && slices.Equal(a.Ports, b.Ports)
	return a.CIDR == b.CIDR && sameResult && sameLists
}
