package steer

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// tcp is TCP's IP protocol number.
const tcp = 6

// Retries describes the TCP connections that routes match, so that package sockops can shorten their retransmission timeouts,
// and they recover sooner from a failover. It is a lookup in two steps: the class of the source, then the longest prefix of the
// destination within that class. Pods with the same routes share a class.
type Retries struct {
	Classes      map[netip.Addr]int         // by pod address
	Destinations map[Destination][]nf.Ports // the TCP ports: sorted, disjoint, never empty
	Except       []netip.Prefix             // destinations that never match, in any class
}

// Destination is a prefix that the sources of a class connect to.
type Destination struct {
	Class  int
	Prefix netip.Prefix
}

// NewRetries returns the plan's Retries. No prefix of a class contains another prefix of that class.
func NewRetries(plan cluster.Plan) Retries {
	// It does not matter which route matches, so all get the value 1.
	c := cluster.Classifier(routeClassifier, plan, func(cluster.PlannedRoute) uint32 { return 1 })
	r := Retries{Classes: make(map[netip.Addr]int, len(c.Sources)), Destinations: map[Destination][]nf.Ports{}, Except: c.Except}
	for _, s := range c.Sources {
		r.Classes[s.Addr] = s.Class
	}
	for class, targets := range c.Classes {
		for _, box := range nf.Flatten(targets) { // disjoint ranges of addresses, protocols and ports
			if box.FirstProtocol > tcp || box.LastProtocol < tcp {
				continue
			}
			for _, p := range nf.Prefixes(box.First, box.Last) {
				at := Destination{Class: class, Prefix: p}
				r.Destinations[at] = append(r.Destinations[at], box.Ports)
			}
		}
	}
	for _, ports := range r.Destinations {
		slices.SortFunc(ports, func(a, b nf.Ports) int { return cmp.Compare(a.First, b.First) })
	}
	return r
}
