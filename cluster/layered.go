package cluster

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/internal/netfilter"
)

// This file shrinks the nftables lookup from a pod and a destination to a route. A class is the list of destinations (targets)
// that pods with the same routes share. Suppose that 100 tenants each have a route of their own, and all use one common route
// with 1,000 CIDRs. Their 100 classes would hold 100,000 copies of those CIDRs.
//
// To avoid that, a pod gets two classes: one for its common routes, and one for its own. The kernel looks in the second class
// only if the first has no match. The result must be the same as with one class, where among matching targets the lowest Tier
// wins, and then the longest prefix. So a target in the second class must never outrank an overlapping one in the first. That
// decides which class goes first. If neither order works, the pod keeps a single class.
//
// A Tier ranks a kind of target. For example, implied destinations have a higher Tier than listed ones.

// minClassesToShare is how many classes must use a route before its destinations are stored only once. Smaller clusters keep a
// single lookup.
const minClassesToShare = 16

// LayeredClassifier is like Classifier, but stores the destinations of widely used routes once instead of once per class. value
// gives the result of a lookup that matches a route.
func LayeredClassifier(name string, plan Plan, value func(PlannedRoute) uint32) netfilter.Classifier {
	c, routeSets := groupPodsByRoutes(name, plan)  // each distinct set of routes that some pod has, as indexes into plan.Routes
	setsWithRoute := make([]int, len(plan.Routes)) // by route: how many of those sets have it
	for _, routes := range routeSets {
		for _, r := range routes {
			setsWithRoute[r]++
		}
	}
	add := func(targets []rankedTarget) int { // adds a class, and returns its index
		c.Classes = append(c.Classes, plainTargets(targets))
		return len(c.Classes) - 1
	}
	commons := map[string]*commonClass{}                     // by the set of common routes
	classesOfSet := make([]netfilter.Source, len(routeSets)) // the one or two classes of each set of routes
	for i, routes := range routeSets {
		isCommon := func(r int) bool { return setsWithRoute[r] >= minClassesToShare }
		if !slices.ContainsFunc(routes, isCommon) {
			classesOfSet[i].Class = add(rankedTargets(plan, routes, value))
			continue
		}
		commonRoutes := slices.DeleteFunc(slices.Clone(routes), func(r int) bool { return !isCommon(r) })
		key := keyOfRoutes(commonRoutes)
		common := commons[key]
		if common == nil {
			targets := rankedTargets(plan, commonRoutes, value)
			common = newCommonClass(targets, add(targets))
			commons[key] = common
		}
		own := rankedTargets(plan, slices.DeleteFunc(slices.Clone(routes), isCommon), value)
		// Source.Fallback is 1 + the index of the second class, because 0 means none.
		switch overlaps := common.overlapWith(own); {
		case len(own) == 0:
			classesOfSet[i].Class = common.class
		case overlaps.mayGoFirst && len(overlaps.inside) > 0: // the common class goes first, which needs no copies
			classesOfSet[i] = netfilter.Source{Class: common.class, Fallback: 1 + add(own)}
		case overlaps.mayGoSecond: // the own class goes first, with copies of the common targets inside it
			own = append(own, slices.Concat(overlaps.inside...)...)
			// Restore the order of the routes and their destinations, which breaks ties.
			slices.SortFunc(own, func(a, b rankedTarget) int {
				return cmp.Or(cmp.Compare(slices.Index(routes, a.route), slices.Index(routes, b.route)), cmp.Compare(a.position, b.position))
			})
			own = slices.CompactFunc(own, func(a, b rankedTarget) bool { return a.route == b.route && a.position == b.position })
			classesOfSet[i] = netfilter.Source{Class: add(own), Fallback: 1 + common.class}
		default:
			classesOfSet[i].Class = add(rankedTargets(plan, routes, value))
		}
	}
	// c.Sources has the pods. So far, each one's Class is an index into routeSets. Replace it by the classes of that set.
	for i := range c.Sources {
		s := &c.Sources[i]
		s.Class, s.Fallback = classesOfSet[s.Class].Class, classesOfSet[s.Class].Fallback
	}
	return c
}

// commonClass has the targets of a set of common routes.
type commonClass struct {
	class  int                      // its index in the classifier's Classes
	sorted []rankedTarget           // by address, and then the widest first
	tiers  map[netip.Prefix][]uint8 // the Tier of each target, by CIDR
	bits   []int                    // the prefix lengths, sorted
	known  map[rank]overlap         // the results of overlapWithOne, because many tenants have one CIDR, such as 0.0.0.0/0
}

// rank is what decides whether a target wins over another.
type rank struct {
	cidr netip.Prefix
	tier uint8
}

func byCIDR(t rankedTarget, p netip.Prefix) int {
	return cmp.Or(t.CIDR.Masked().Addr().Compare(p.Masked().Addr()), cmp.Compare(t.CIDR.Bits(), p.Bits()))
}

func newCommonClass(targets []rankedTarget, class int) *commonClass {
	l := &commonClass{class: class, sorted: targets, tiers: map[netip.Prefix][]uint8{}, known: map[rank]overlap{}}
	slices.SortFunc(l.sorted, func(a, b rankedTarget) int { return byCIDR(a, b.CIDR) })
	for _, t := range targets {
		l.tiers[t.CIDR.Masked()] = append(l.tiers[t.CIDR.Masked()], t.Tier)
		l.bits = append(l.bits, t.CIDR.Bits())
	}
	slices.Sort(l.bits)
	l.bits = slices.Compact(l.bits)
	return l
}

// overlap says how a commonClass's targets relate to a class's own targets: those of its routes that are not common.
type overlap struct {
	// inside are the runs of common targets whose CIDR lies in, or equals, that of an own target. No run is empty.
	inside [][]rankedTarget
	// mayGoFirst means that the common class may be looked up first, because no own target wins over a common one.
	mayGoFirst bool
	// mayGoSecond means that the common class may be looked up second, if the own class gets copies of the list inside. It is
	// false if a wider common target, such as 10.0.0.0/8, would win over an own 10.1.0.0/16, or over a copy within that /16.
	mayGoSecond bool
}

// overlapWith works out in which orders the common class and a class with the targets own may be looked up.
func (l *commonClass) overlapWith(own []rankedTarget) overlap {
	all := overlap{mayGoFirst: true, mayGoSecond: true}
	for _, t := range own {
		target := rank{t.CIDR, t.Tier}
		one, known := l.known[target]
		if !known {
			one = l.overlapWithOne(target)
			l.known[target] = one
		}
		all.inside = append(all.inside, one.inside...)
		all.mayGoFirst = all.mayGoFirst && one.mayGoFirst
		all.mayGoSecond = all.mayGoSecond && one.mayGoSecond
	}
	return all
}

func (l *commonClass) overlapWithOne(t rank) overlap {
	overlaps := overlap{mayGoFirst: true, mayGoSecond: true}
	// First the common targets inside t. The common class may go first only if each wins over t: it has a longer prefix, and
	// no higher Tier.
	highestTier := t.tier
	first, _ := slices.BinarySearchFunc(l.sorted, t.cidr, byCIDR)
	end := first
	for ; end < len(l.sorted) && t.cidr.Contains(l.sorted[end].CIDR.Addr()); end++ {
		other := l.sorted[end]
		overlaps.mayGoFirst = overlaps.mayGoFirst && other.CIDR.Bits() > t.cidr.Bits() && other.Tier <= t.tier
		highestTier = max(highestTier, other.Tier)
	}
	if end > first {
		overlaps.inside = [][]rankedTarget{l.sorted[first:end]}
	}
	// Then the wider common targets that contain t. Their prefix is shorter, so they win only by a lower Tier. For the common
	// class to go first, they must all win. For it to go second, they must all lose.
	for _, bits := range l.bits {
		if bits >= t.cidr.Bits() {
			break
		}
		for _, tier := range l.tiers[netip.PrefixFrom(t.cidr.Addr(), bits).Masked()] {
			overlaps.mayGoFirst = overlaps.mayGoFirst && tier < t.tier
			overlaps.mayGoSecond = overlaps.mayGoSecond && tier >= highestTier
		}
	}
	return overlaps
}
