package store

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/dnscache"
)

// A holder may have known a host's addresses for hours when a node gets its first view. Until that node has them too, it
// cannot tell which of a pod's connections go to the host.

// Await notes the hosts of fail-closed routes about which no holder has told this node. An agent calls it before Want, for
// each view up to the first live one.
func (s *Store) Await(routes []cluster.Route) {
	s.mu.Lock()
	defer s.mu.Unlock()
	earlier := map[string]bool{}
	for _, r := range s.Routes {
		for _, d := range r.Destinations {
			earlier[d.Host] = true
		}
	}
	for _, r := range routes {
		for _, d := range r.Destinations {
			cache := s.caches[r.VIP()]
			if d.Host != "" && !r.FailOpen && (cache == nil || !earlier[d.Host] || !hasResult(*cache, d.Host)) {
				s.awaited[d.Host] = true
			}
		}
	}
}

// hasResult reports whether a holder's cache has the result of a lookup of the host. A wildcard is never looked up.
func hasResult(cache dnscache.Cache, host string) bool {
	n := cache.Names[host]
	return host[0] == '*' || (n != nil && (len(n.Addresses) > 0 || n.Trouble != ""))
}

// endWaits takes a cache of the VIP's holder, and reports whether it has an awaited host. The caller holds s.mu.
func (s *Store) endWaits(vip netip.Addr, told dnscache.Cache) (changed bool) {
	for host := range s.awaited {
		if _, ofVIP := slices.BinarySearch(s.hosts[vip], host); ofVIP && hasResult(told, host) {
			delete(s.awaited, host)
			changed = true
		}
	}
	return changed
}

// Missing returns the addresses that the last Take lacks.
func (s *Store) Missing() cluster.MissingAddrs {
	s.mu.Lock()
	defer s.mu.Unlock()
	return cluster.MissingAddrs{Awaited: s.takenAwaited, Evicted: s.evicted.Addresses()}
}
