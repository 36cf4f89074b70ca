package dnscache

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// MostEvicted limits a node's evicted addresses. Beyond it those that would expire first are dropped.
const MostEvicted = 10_000

// Evicted lists the addresses that a node's DNS caches have dropped for lack of room. A cache has room for MostAddresses of one
// name, and for MostOfWildcard names under one wildcard. Pods may still use these addresses, but no gateway allows them any more.
// The node therefore rejects connections to them, so that the client resolves the hostname again. An Evicted is immutable.
type Evicted []Eviction

// Eviction is one address of a name, with the time until which it would have stayed in the cache.
type Eviction struct {
	Name  string     `json:"name"`
	Addr  netip.Addr `json:"address"`
	Until time.Time  `json:"until"`
}

// Next returns the evicted addresses after the caches, one for each VIP, have changed from before to after. hosts are the
// hostnames and wildcards of all routes.
func (e Evicted) Next(before, after map[netip.Addr]Cache, hosts []string, now time.Time) Evicted {
	var newlyEvicted Evicted
	for vip, cache := range before {
		for name, n := range cache.Names {
			matchesName := func(host string) bool { return cluster.HostMatches(host, name) }
			for _, a := range n.Addresses {
				if _, stays := after[vip].Names[name].Find(a.Addr); !stays && slices.ContainsFunc(hosts, matchesName) {
					// The address has left the cache, although a route still has its name. Work out when it would have
					// expired: keptFor (a day) after the earlier of these two times.
					//   - a.Last is when DNS last returned it. It is zero while DNS still does.
					//   - n.LastQueried is when a pod last queried the name. It is zero unless the name is under a wildcard.
					last := slices.MinFunc([]time.Time{cmp.Or(a.Last, now), cmp.Or(n.LastQueried, now)}, time.Time.Compare)
					newlyEvicted = append(newlyEvicted, Eviction{name, a.Addr, last.Add(keptFor)})
				}
			}
		}
	}
	// Forget the evictions whose address is back in a cache, or would have expired by now.
	next := slices.DeleteFunc(append(newlyEvicted, e...), func(old Eviction) bool {
		for _, cache := range after {
			if _, isBack := cache.Names[old.Name].Find(old.Addr); isBack {
				return true
			}
		}
		return !old.Addr.IsValid() || !now.Before(old.Until)
	})
	if len(next) > MostEvicted {
		slices.SortStableFunc(next, func(a, b Eviction) int { return b.Until.Compare(a.Until) })
		next = next[:MostEvicted]
	}
	return next
}

// With adds addresses that DNS has returned for a name at the given time. The next call of Next drops those that a cache has.
func (e Evicted) With(name string, addrs []netip.Addr, answered time.Time) Evicted {
	e = slices.Clip(e)
	for _, addr := range addrs {
		e = append(e, Eviction{name, addr, answered.Add(keptFor)})
	}
	return e
}

// Addresses returns the addresses of each name.
func (e Evicted) Addresses() map[string][]netip.Addr {
	all := map[string][]netip.Addr{}
	for _, one := range e {
		all[one.Name] = append(all[one.Name], one.Addr)
	}
	return all
}
