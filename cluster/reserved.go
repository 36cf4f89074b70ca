package cluster

import (
	"net/netip"
	"slices"
	"sort"
	"strings"
)

// reserved are the CIDRs that no route ever matches, such as those of nodes, pods and VIPs. They are sorted and disjoint.
type reserved []reservedRange

type reservedRange struct {
	netip.Prefix
	what string // what the CIDR is, for messages
}

const internalCIDR = "a cluster-internal CIDR"

var alwaysReserved = []reservedRange{
	{netip.MustParsePrefix("127.0.0.0/8"), "the loopback range"},      // RFC 1122, 3.2.1.3
	{netip.MustParsePrefix("169.254.0.0/16"), "the link-local range"}, // RFC 3927
	{netip.MustParsePrefix("224.0.0.0/4"), "the multicast range"},     // RFC 5771
	{netip.MustParsePrefix("::1/128"), "the loopback address"},        // RFC 4291
	{netip.MustParsePrefix("fe80::/10"), "the link-local range"},
	{netip.MustParsePrefix("ff00::/8"), "the multicast range"},
}

// reservedRanges collects the reserved CIDRs. vips are the routes' VIPs, and known those that the gateways are configured to
// hold.
func reservedRanges(nodes map[string]*Node, vips, known []netip.Addr, internal []netip.Prefix) reserved {
	all := slices.Clone(alwaysReserved)
	single := func(a netip.Addr, what string) {
		all = append(all, reservedRange{netip.PrefixFrom(a, a.BitLen()), what})
	}
	for _, n := range nodes {
		for _, a := range n.Addrs {
			single(a, "an address of Node "+n.Name)
		}
		for _, p := range n.PodCIDRs {
			all = append(all, reservedRange{p.Masked(), "the pod CIDR of Node " + n.Name})
		}
	}
	for _, a := range slices.Concat(vips, known) {
		single(a, "a VIP")
	}
	for _, p := range internal {
		all = append(all, reservedRange{p.Masked(), internalCIDR})
	}
	slices.SortFunc(all, func(a, b reservedRange) int {
		if c := a.Prefix.Compare(b.Prefix); c != 0 {
			return c
		}
		return strings.Compare(a.what, b.what)
	})
	return outermost(all, func(r reservedRange) netip.Prefix { return r.Prefix })
}

// covers reports whether all of inner lies in outer.
func covers(outer, inner netip.Prefix) bool {
	return outer.Bits() <= inner.Bits() && outer.Contains(inner.Addr())
}

// containing returns the range that addr lies in.
func (r reserved) containing(addr netip.Addr) (reservedRange, bool) {
	i := sort.Search(len(r), func(i int) bool { return addr.Less(r[i].Addr()) })
	if i > 0 && r[i-1].Contains(addr) {
		return r[i-1], true
	}
	return reservedRange{}, false
}

// check validates d, the route's destination at index i, and adds its problems to found. It returns d with its exceptions
// normalized, and false if no address of d can ever match. pods are the pod addresses that lie in no reserved range.
func (r reserved) check(route *Route, i int, d Destination, pods []podAddr, found *problems) (Destination, bool) {
	problem := func(kind *ProblemKind, format string, args ...any) {
		found.add(routeObject(route.Name), d.field(i), kind, format, args...)
	}
	if in, ok := r.containing(d.CIDR.Addr()); ok && covers(in.Prefix, d.CIDR) {
		advice := "remove it"
		// The internal CIDRs include the CNI's pod address pool, except for the destinations in it that have at most 256
		// addresses (Snapshot.InternalRanges). A wider destination may be a real partner too, so advise splitting it.
		if in.what == internalCIDR && d.CIDR.Addr().BitLen()-d.CIDR.Bits() > mostPartnerHostBits {
			advice += ", or split it into CIDRs of 256 addresses if it is a partner inside the pod pool, which the nodes block meanwhile"
		}
		problem(DestinationExcluded, "%s is in %s (%s), which is excluded from all routes: %s", d.text(), in.what, in.Prefix, advice)
		return d, false
	}
	d.Except = normalize(d.Except)
	if fullyExcepted(d.CIDR, d.Except, d.excluded) { // d.excluded has the cluster's own ranges inside d.CIDR
		problem(DestinationExcluded, "nothing is left of %s after its exceptions and the cluster's own addresses are excluded: "+
			"remove it, or shorten except", d.text())
		return d, false
	}
	if pod := firstInside(d, pods); pod != nil {
		problem(RouteMatchesPods, "%s contains %s of Pod %s/%s, which is in no node's pod CIDR, "+
			"so pod-to-pod traffic would match this route: add the pod network to except",
			d.text(), pod.addr, pod.pod.Namespace, pod.pod.Name)
	}
	return d, true
}

// normalize returns the ranges sorted, and without those that lie inside others.
func normalize(ps []netip.Prefix) []netip.Prefix {
	alreadyNormal := true
	for i := 1; i < len(ps); i++ {
		alreadyNormal = alreadyNormal && ps[i-1].Addr().Less(ps[i].Addr()) && !covers(ps[i-1], ps[i])
	}
	if alreadyNormal {
		return ps
	}
	return outermost(slices.SortedFunc(slices.Values(ps), netip.Prefix.Compare), func(p netip.Prefix) netip.Prefix { return p })
}

// outermost drops the ranges that lie inside others. Its input must be sorted, and is changed in place.
func outermost[T any](sorted []T, prefix func(T) netip.Prefix) []T {
	kept := sorted[:0]
	for _, r := range sorted {
		if n := len(kept); n == 0 || !covers(prefix(kept[n-1]), prefix(r)) {
			kept = append(kept, r)
		}
	}
	return kept
}

// fullyExcepted reports whether the lists of exceptions together cover all of whole. Each list must be normalized.
//
// It stops at the first address that no exception covers. Building a set of addresses for each destination, as with
// go4.org/netipx, would take time in proportion to destinations times nodes, because the exceptions include every node.
func fullyExcepted(whole netip.Prefix, lists ...[]netip.Prefix) bool {
	for next := whole.Addr(); whole.Contains(next); {
		in, excepted := rangeOf(next, lists...)
		if !excepted {
			return false
		}
		next = lastAddr(in).Next()
	}
	return whole.IsValid()
}

func lastAddr(p netip.Prefix) netip.Addr {
	bytes := p.Addr().AsSlice()
	for bit := p.Bits(); bit < 8*len(bytes); bit++ {
		bytes[bit/8] |= 0x80 >> (bit % 8)
	}
	addr, _ := netip.AddrFromSlice(bytes)
	return addr
}

// unreserved returns the pod addresses that lie in no reserved range, in their order.
func unreserved(addrs []podAddr, own reserved) []podAddr {
	var out []podAddr
	for _, c := range addrs {
		if _, in := own.containing(c.addr); !in {
			out = append(out, c)
		}
	}
	return out
}

// firstInside returns the lowest of the sorted addresses that the destination matches, or nil. It skips the addresses inside an
// exception by binary search, because one exception may contain thousands of pods.
func firstInside(d Destination, addrs []podAddr) *podAddr {
	i := sort.Search(len(addrs), func(i int) bool { return !addrs[i].addr.Less(d.CIDR.Addr()) })
	for i < len(addrs) && d.CIDR.Contains(addrs[i].addr) {
		e := sort.Search(len(d.Except), func(e int) bool { return addrs[i].addr.Less(d.Except[e].Addr()) })
		if e == 0 || !d.Except[e-1].Contains(addrs[i].addr) {
			return &addrs[i]
		}
		rest := addrs[i:]
		i += sort.Search(len(rest), func(j int) bool { return !d.Except[e-1].Contains(rest[j].addr) })
	}
	return nil
}
