package objects

import (
	"net/netip"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
)

// mostSalvaged limits the destinations and exceptions of an invalid route, because countRanges takes quadratic time. The API
// server accepts fewer destinations, but more exceptions.
const mostSalvaged = 1 << 10

// entries counts the destinations and their exceptions.
func entries(all []cluster.Destination) (n int) {
	for _, d := range all {
		n += 1 + len(d.Except)
	}
	return n
}

// Salvage returns the selectors and CIDRs that can still be parsed in an invalid route, so that its pods can fail closed
// (cluster.Snapshot.Invalid). It returns false if the route would block nothing, if a selector is invalid, or if the route has
// too many destinations. It also returns false for a route without a podSelector. Only pods that request such a route by annotation
// use it, and a pod that requests an unusable route is blocked anyway.
func Salvage(name string, spec v1alpha1.EgressRouteSpec) (cluster.InvalidRoute, bool) {
	invalid := func(s *metav1.LabelSelector) bool {
		_, err := metav1.LabelSelectorAsSelector(s)
		return s == nil || err != nil
	}
	if invalid(spec.NamespaceSelector) || invalid(spec.PodSelector) || !ptr.Deref(spec.FailClosed, true) || len(spec.Destinations) > mostSalvaged {
		return cluster.InvalidRoute{}, false
	}
	r := cluster.InvalidRoute{Name: name, NamespaceSelector: selector(spec.NamespaceSelector), PodSelector: selector(spec.PodSelector)}
	for _, d := range spec.Destinations {
		dest := cluster.Destination{CIDR: readablePrefix(d.CIDR)}
		for _, e := range d.Except {
			if p := readablePrefix(string(e)); p.IsValid() && dest.CIDR.Overlaps(p) {
				dest.Except = append(dest.Except, p)
			}
		}
		if !slices.ContainsFunc(d.Ports, unreadablePort) { // otherwise Ports stays empty, which blocks all ports
			for _, p := range d.Ports {
				dest.Ports = append(dest.Ports, port(p))
			}
		}
		if dest.CIDR.IsValid() {
			r.Destinations = append(r.Destinations, dest)
		}
	}
	r.Destinations = widenToFit(r.Destinations)
	return r, len(r.Destinations) > 0
}

// widenToFit returns destinations that cover at least the given ones, and that a node can load. It gives up the ports first, and
// then the exceptions.
func widenToFit(all []cluster.Destination) []cluster.Destination {
	fits := func() bool { return entries(all) <= mostSalvaged && countRanges(all) <= MostDestinationRanges }
	if fits() {
		return all
	}
	for i := range all {
		all[i].Ports = nil
	}
	if fits() {
		return all
	}
	slices.SortFunc(all, func(a, b cluster.Destination) int { return a.CIDR.Compare(b.CIDR) })
	var outermost []cluster.Destination
	for _, d := range all {
		if n := len(outermost); n == 0 || !outermost[n-1].CIDR.Overlaps(d.CIDR) {
			outermost = append(outermost, cluster.Destination{CIDR: d.CIDR})
		}
	}
	return outermost
}

// readablePrefix parses a CIDR leniently: it also accepts host bits, and a single address. It returns the zero Prefix for
// anything else.
func readablePrefix(text string) netip.Prefix {
	if addr, err := netip.ParseAddr(text); err == nil {
		return netip.PrefixFrom(addr.Unmap(), addr.Unmap().BitLen())
	}
	if p, err := netip.ParsePrefix(text); err == nil && !p.Addr().Is4In6() {
		return p.Masked()
	}
	return netip.Prefix{}
}

func unreadablePort(p v1alpha1.Port) bool {
	first := ptr.Deref(p.Port, 1)
	last := ptr.Deref(p.EndPort, first)
	return first < 1 || last < first || last > 65535 || !slices.Contains([]string{"", "TCP", "UDP", "SCTP"}, p.Protocol)
}
