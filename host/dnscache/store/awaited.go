package store

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/dnscache"
)

// When a node starts, the holder may have known a hostname's addresses for hours. Until the node has received them, it cannot
// tell which of a pod's connections go to that hostname. Such a hostname is "awaited". So that none of those connections
// bypasses the VIP, the node blocks the pods of a fail-closed route meanwhile (see cluster.MissingAddrs). If no holder sends the
// addresses, the agent's own lookup ends the wait (see unsent.go).

// Await marks the hostnames of fail-closed routes for which this node has no lookup result yet. An agent calls it only while it
// starts, each time before SetRoutes. The first call has the routes that were saved before the restart. The last call has the
// first routes from the live cluster state.
func (s *Store) Await(routes []cluster.Route) {
	s.mu.Lock()
	defer s.mu.Unlock()
	earlier := map[string]bool{} // the hostnames that the store had before this call
	for _, r := range s.Routes {
		for _, d := range r.Destinations {
			earlier[d.Host] = true
		}
	}
	for _, r := range routes {
		for _, d := range r.Destinations {
			if _, hasOwn := s.own[d.Host]; hasOwn {
				continue
			}
			if d.Host == "" || r.FailOpen {
				continue
			}
			cache := s.caches[r.VIP()]
			// A result is missing if the VIP has no cache, if the hostname is new to the store, or if the cache has nothing for
			// it.
			if cache == nil || !earlier[d.Host] || !hasResult(*cache, d.Host) {
				s.awaited[d.Host] = true
			}
		}
	}
}

// hasResult reports whether the cache has a lookup result for the hostname: addresses or an error. It is true for a wildcard,
// which is never looked up.
func hasResult(cache dnscache.Cache, host string) bool {
	n := cache.Names[host]
	wasLookedUp := n != nil && (len(n.Addresses) > 0 || n.Failure != "")
	return host[0] == '*' || wasLookedUp
}

// endWaits unmarks the awaited hostnames that the holder's cache has a result for, and drops the agent's own results for them. It
// reports whether there were any. The caller holds s.mu.
func (s *Store) endWaits(vip netip.Addr, ofHolder dnscache.Cache) (changed bool) {
	sent := func(host string) bool {
		_, ofVIP := slices.BinarySearch(s.hosts[vip], host)
		return ofVIP && hasResult(ofHolder, host)
	}
	before := len(s.awaited) + len(s.own)
	maps.DeleteFunc(s.awaited, func(host string, _ bool) bool { return sent(host) })
	for host, result := range s.own {
		if sent(host) {
			s.evicted = s.evicted.With(host, result.Addrs, result.Answered) // a pod may have cached one that the holder lacks
			delete(s.own, host)
		}
	}
	return len(s.awaited)+len(s.own) < before
}

// Missing returns the gaps in the addresses that are being written to nftables (see BeginApply): the awaited hostnames, and the
// addresses that a full cache has evicted.
func (s *Store) Missing() cluster.MissingAddrs {
	s.mu.Lock()
	defer s.mu.Unlock()
	return cluster.MissingAddrs{Awaited: s.applyingAwaited, Evicted: s.evicted.Addresses()}
}
