package dnscache

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"
)

const (
	// retiredFor is how long a node remembers a name after its last route has gone.
	retiredFor = time.Hour
	// mostRetired limits the addresses of all retired names. Beyond it the oldest names are dropped.
	mostRetired = 10_000
)

// Retired keeps the cache entries of hostnames that no route has any more, in case the route returns, as after kubectl replace
// --force. The route's pods may then still use addresses that the holder could not find again by a DNS query: those of names that
// matched a wildcard, and those that a CDN gave out earlier.
//
// While a name is retired, traffic to its addresses does not go through a VIP. A Retired is immutable.
type Retired map[string]RetiredName

// RetiredName is a hostname's cache entry at the time when its last route was removed.
type RetiredName struct {
	Name Name      `json:"name"`
	At   time.Time `json:"at"`
}

// Next returns the new Retired after the DNS caches have changed from before to after. Each VIP has one cache. A gateway
// (onGateway) keeps the names longer than the nodes do, so that no node restores an address that the gateway would reject.
func (r Retired) Next(before, after map[netip.Addr]*Cache, now time.Time, onGateway bool) Retired {
	next := Retired{}
	for name, old := range r {
		if !old.expired(now, onGateway) {
			next[name] = old
		}
	}
	// Retire all names of before, and then take back those that after still has. The caches are merged, because the holders of
	// two VIPs may have found different addresses for one name.
	var previous Cache
	for _, cache := range before {
		previous.Merge(*cache, now)
	}
	for name, n := range previous.Names {
		if len(n.Addresses) > 0 {
			next[name] = RetiredName{
				Name: Name{Addresses: n.Addresses, TTL: n.TTL, LastQueried: n.LastQueried, Targets: n.Targets}, At: now,
			}
		}
	}
	for _, cache := range after {
		for name := range cache.Names {
			delete(next, name)
		}
	}
	newestFirst := func(a, b string) int { return cmp.Or(next[b].At.Compare(next[a].At), cmp.Compare(a, b)) }
	addresses := 0
	for _, name := range slices.SortedFunc(maps.Keys(next), newestFirst) {
		if addresses += len(next[name].Name.Addresses); addresses > mostRetired {
			delete(next, name)
		}
	}
	return next
}

func (n RetiredName) expired(now time.Time, onGateway bool) bool {
	kept := retiredFor
	if onGateway {
		kept += gatewayGrace
	}
	return now.Sub(n.At) > kept
}

// RestoreRetired puts the unexpired retired entries back into the cache, unless the cache already has the name. The caller must
// then call SetHosts, which removes those that no route's hostname or wildcard matches.
func (b *Cache) RestoreRetired(r Retired, now time.Time, onGateway bool) {
	recalled := Cache{Names: map[string]*Name{}}
	for name, old := range r {
		if b.Names[name] == nil && !old.expired(now, onGateway) {
			// A name that a route listed literally has no LastQueried, and so never expires. It must expire if only a wildcard
			// matches it from here on. SetHosts clears the time again if a route lists the name.
			old.Name.LastQueried = cmp.Or(old.Name.LastQueried, old.At)
			recalled.Names[name] = &old.Name
		}
	}
	recalled = recalled.Clone()
	recalled.Sanitize() // it may come from a file
	maps.Copy(recalled.Names, b.Names)
	b.Names = recalled.Names
}
