// Package dnscache caches the addresses of FQDN destinations. The holder of a route's VIP resolves the hostnames, and agents
// and standby gateways copy its cache. An address stays for a day after DNS last returned it or a connection last used it,
// because applications cache addresses for longer than DNS allows. The package does no I/O and reads no clock.
package dnscache

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

const (
	// keptFor is how long an address stays in the cache after DNS last returned it. Nodes send the connections to a cached
	// address through the VIP.
	keptFor = 24 * time.Hour
	// gatewayGrace is how much longer than the nodes a gateway keeps an address. Otherwise a node could still send packets to an
	// address that the gateway rejects.
	gatewayGrace = time.Hour
	// MostAddresses limits the addresses of one name. Beyond it the oldest are dropped.
	MostAddresses = 1000
	// MostOfWildcard limits the hostnames cached for one wildcard. Beyond it the least recently queried is dropped.
	MostOfWildcard = 1000
	// shortestRefresh and longestRefresh bound the time until a name is resolved again, whatever its TTL.
	shortestRefresh, longestRefresh = 5 * time.Second, time.Minute
	// reportFailureAfter is how long DNS must fail for a name with addresses before that is reported.
	reportFailureAfter = 15 * time.Second
	// touchEvery limits how often Address.Last and Name.LastQueried are refreshed, because each update is sent to all nodes.
	touchEvery = time.Hour
)

// mostOfWildcard is MostOfWildcard as a variable, so that tests can lower it.
var mostOfWildcard = MostOfWildcard

// Cache maps the hostnames of one VIP's routes to their addresses. The zero value is empty.
type Cache struct {
	Names map[string]*Name `json:"names"`
}

// Name is the cache entry of one hostname.
type Name struct {
	Addresses []Address `json:"addresses,omitempty"` // sorted
	// TTL is the TTL of the last answer, in seconds.
	TTL uint32 `json:"ttl,omitempty"`
	// Failure is why DNS has been giving no addresses, and Since is when that began.
	Failure string    `json:"trouble,omitempty"`
	Since   time.Time `json:"since,omitzero"`
	// LastQueried is when a pod last queried a hostname that matches a wildcard. It is zero for a hostname that a route lists
	// literally.
	LastQueried time.Time `json:"wanted,omitzero"`

	// Targets are the hostname's CNAME targets, sorted. A pod that learns one may query it directly.
	Targets []Target `json:"targets,omitempty"`

	lastInUse       time.Time // when a connection last used one of the addresses
	droppedByHolder bool      // on an agent or standby: the holder's last cache lacks the name
	next            time.Time // when DNS is asked again
	// If a DNS response to a pod has an address that the cache lacks, the holder resolves the name at once. It makes no such
	// extra lookup before backoffUntil. The index is a Family: both, IPv4 or IPv6. See RecordClaimLookup.
	backoffUntil [3]time.Time
}

// Address is one cached address of a hostname.
type Address struct {
	Addr  netip.Addr `json:"address"`
	Since time.Time  `json:"since"` // when it entered the cache
	// Last is when DNS last returned the address, or a connection last used it. It is zero while DNS returns it.
	Last time.Time `json:"last,omitzero"`
}

// Current reports whether the last DNS answer had the address.
func (a Address) Current() bool { return a.Last.IsZero() }

// SetHosts adds the hostnames of routes to the cache, and removes the names that match none of them. A wildcard adds
// nothing: its names are added when pods query them.
func (b *Cache) SetHosts(hosts []string) (changed bool) {
	if b.Names == nil {
		b.Names = map[string]*Name{}
	}
	exact := map[string]bool{}
	var wild []string
	for _, h := range hosts {
		if h[0] == '*' {
			wild = append(wild, h)
			continue
		}
		exact[h] = true
		if b.Names[h] == nil {
			b.Names[h], changed = &Name{}, true
		}
		b.Names[h].LastQueried = time.Time{} // it may have come in under a wildcard, and must not expire now
	}
	for name := range b.Names {
		if !exact[name] && !slices.ContainsFunc(wild, func(h string) bool { return cluster.HostMatches(h, name) }) {
			delete(b.Names, name)
			changed = true
		}
	}
	// An agent or standby also keeps names that the holder has dropped, because pods may have cached their addresses. Limit
	// those, so that a wildcard has at most twice mostOfWildcard names. If the holder has 300, the 1700 most recently used of the
	// dropped ones stay. There is always room for at least 1000 dropped ones.
	for _, wildcard := range wild {
		namesUnder := b.namesUnder(wildcard)
		droppedByHolder := slices.DeleteFunc(slices.Clone(namesUnder), func(name string) bool { return !b.Names[name].droppedByHolder })
		atHolder := len(namesUnder) - len(droppedByHolder)
		changed = b.trim(droppedByHolder, max(mostOfWildcard, 2*mostOfWildcard-atHolder)) || changed
	}
	return changed
}

// namesUnder returns the names that are in the cache because a wildcard matches them.
func (b *Cache) namesUnder(wildcard string) (names []string) {
	for name, n := range b.Names {
		if !n.LastQueried.IsZero() && cluster.HostMatches(wildcard, name) {
			names = append(names, name)
		}
	}
	return names
}

// trim drops the least recently used of the names, until no more than keep are left.
func (b *Cache) trim(names []string, keep int) (changed bool) {
	if len(names) <= keep {
		return false
	}
	lastUse := func(name string) time.Time {
		return slices.MaxFunc([]time.Time{b.Names[name].LastQueried, b.Names[name].lastInUse}, time.Time.Compare)
	}
	slices.SortFunc(names, func(a, c string) int {
		return cmp.Or(lastUse(c).Compare(lastUse(a)), b.Names[c].LastQueried.Compare(b.Names[a].LastQueried))
	})
	for _, name := range names[keep:] {
		delete(b.Names, name)
	}
	return true
}

// RecordQuery records that a pod queried a hostname. It reports whether the entry changed, and so must be sent to the other
// nodes.
func (b *Cache) RecordQuery(name string, now time.Time) (changed bool) {
	n := b.Names[name]
	if changed = n != nil && n.LastQueryIsOld(now); changed {
		n.LastQueried = now
	}
	return changed
}

// LastQueryIsOld reports whether this is a name under a wildcard with no DNS query recorded in the last touchEvery.
func (n *Name) LastQueryIsOld(now time.Time) bool {
	return !n.LastQueried.IsZero() && now.Sub(n.LastQueried) > touchEvery
}

// Add adds a name under a wildcard, with the addresses that DNS returned. Beyond MostOfWildcard it drops the name that
// was least recently asked for.
func (b *Cache) Add(name, wildcard string, answer Answer, now time.Time) (changed bool) {
	if changed = b.Names[name] == nil; changed {
		b.trim(b.namesUnder(wildcard), mostOfWildcard-1)
		b.Names[name] = &Name{LastQueried: now}
	}
	return b.RecordAnswer(name, answer, now) || changed
}

// TakeDue returns the names to resolve now, and when the next one is due. It reschedules the names that it returns, so each is
// returned once.
func (b *Cache) TakeDue(now time.Time) (due []string, next time.Time) {
	next = now.Add(longestRefresh)
	for name, n := range b.Names {
		if !n.next.After(now) {
			due = append(due, name)
			n.next = now.Add(longestRefresh) // RecordAnswer or RecordFailure sets the real time
		} else if n.next.Before(next) {
			next = n.next
		}
	}
	slices.Sort(due)
	return due, next
}

// RecordAnswer records a DNS answer. It reports whether anything changed that must be sent to the other nodes.
func (b *Cache) RecordAnswer(name string, answer Answer, now time.Time) (changed bool) {
	addrs, ttl := answer.Addrs, answer.TTL
	n := b.Names[name]
	if n == nil { // no route has it any more
		return false
	}
	n.next = now.Add(min(max(time.Duration(ttl)*time.Second, shortestRefresh), longestRefresh))
	// The entry has changed if its CNAME targets differ, or if a failure has ended. A new TTL counts only while the name has no
	// addresses.
	hasNewTTL := func() bool { return n.TTL != ttl && len(n.Addresses) == 0 }
	changed = n.setTargets(answer.Targets, now) || n.Failure != "" || hasNewTTL()
	n.Failure, n.Since, n.TTL = "", time.Time{}, ttl
	for i := range n.Addresses {
		a := &n.Addresses[i]
		switch has := slices.Contains(addrs, a.Addr); {
		case has && !a.Current():
			a.Last, changed = time.Time{}, true
		case !has && a.Current() && answer.Family.Has(a.Addr): // an answer says nothing about the other family
			a.Last, changed = now, true
		}
	}
	for _, addr := range addrs {
		if !slices.ContainsFunc(n.Addresses, func(a Address) bool { return a.Addr == addr }) {
			n.Addresses, changed = append(n.Addresses, Address{Addr: addr, Since: now}), true
		}
	}
	n.sortAndTrim()
	return changed
}

// sortAndTrim sorts the addresses, and drops the oldest beyond MostAddresses.
func (n *Name) sortAndTrim() {
	if len(n.Addresses) > MostAddresses {
		slices.SortStableFunc(n.Addresses, func(a, b Address) int {
			if a.Current() != b.Current() {
				if a.Current() {
					return -1
				}
				return 1
			}
			return b.Last.Compare(a.Last)
		})
		n.Addresses = n.Addresses[:MostAddresses]
	}
	slices.SortFunc(n.Addresses, func(a, b Address) int { return a.Addr.Compare(b.Addr) })
}

// RecordFailure records that DNS gave no addresses, and why. The last addresses stay in effect.
func (b *Cache) RecordFailure(name, why string, now time.Time) (changed bool) {
	n := b.Names[name]
	if n == nil {
		return false
	}
	n.next = now.Add(shortestRefresh)
	if n.Since.IsZero() {
		n.Since = now
	}
	// Leave n.Failure as it is if the reason is the same, or if the name still has addresses and the failure is recent.
	if n.Failure == why || len(n.Addresses) > 0 && now.Sub(n.Since) < reportFailureAfter {
		return false
	}
	n.Failure = why
	return true
}

// RecordUse records which addresses have connections now, so that they and their names do not expire.
func (b *Cache) RecordUse(used func(netip.Addr) bool, now time.Time) (changed bool) {
	for _, n := range b.Names {
		for i := range n.Addresses {
			a := &n.Addresses[i]
			if !used(a.Addr) {
				continue
			}
			n.lastInUse = now
			if !a.Current() && now.Sub(a.Last) > touchEvery {
				a.Last, changed = now, true
			}
			if n.LastQueryIsOld(now) {
				n.LastQueried, changed = now, true
			}
		}
	}
	return changed
}

// Expire drops the addresses that were not seen for a day. It also drops the names under a wildcard that no pod has queried for a
// day. With onGateway, it keeps both for gatewayGrace longer.
func (b *Cache) Expire(now time.Time, onGateway bool) (changed bool) {
	kept := keptFor
	if onGateway {
		kept += gatewayGrace
	}
	for name, n := range b.Names {
		if !n.LastQueried.IsZero() && now.Sub(n.LastQueried) > kept+touchEvery { // LastQueried may lag by touchEvery
			delete(b.Names, name)
			changed = true
			continue
		}
		before := len(n.Addresses) + len(n.Targets)
		n.Targets = slices.DeleteFunc(n.Targets, func(t Target) bool { return !t.Current() && now.Sub(t.Last) > keptFor })
		n.Addresses = slices.DeleteFunc(n.Addresses, func(a Address) bool { return !a.Current() && now.Sub(a.Last) > kept })
		changed = changed || len(n.Addresses)+len(n.Targets) != before
	}
	return changed
}

// Merge merges the holder's cache into b, and reports whether any entry changed. An address that the holder lacks
// stays for a day, because an earlier holder may have given it to pods.
func (b *Cache) Merge(ofHolder Cache, now time.Time) (changed bool) {
	if b.Names == nil {
		b.Names = map[string]*Name{}
	}
	for name, n := range b.Names {
		holderHasAnswered := len(ofHolder.Names) > 0
		n.droppedByHolder = holderHasAnswered && ofHolder.Names[name] == nil
	}
	for name, holderEntry := range ofHolder.Names {
		n := b.Names[name]
		if n == nil {
			n = &Name{}
			b.Names[name] = n
		}
		n.lastInUse = now // only the holder sees connections, so any of its names may be in use
		changed = changed || !sameTargets(n.Targets, holderEntry.Targets) || holderEntry.LastQueried.Sub(n.LastQueried) > touchEvery/2
		n.TTL = holderEntry.TTL
		n.Failure = holderEntry.Failure
		n.Since = holderEntry.Since
		n.LastQueried = holderEntry.LastQueried
		n.Targets = slices.Clone(holderEntry.Targets)
		n.next = time.Time{}
		merged := slices.Clone(holderEntry.Addresses)
		for _, mine := range n.Addresses {
			if !slices.ContainsFunc(merged, func(a Address) bool { return a.Addr == mine.Addr }) {
				if mine.Current() {
					mine.Last = now
				}
				merged = append(merged, mine)
			}
		}
		before := n.Addresses
		n.Addresses = merged
		n.sortAndTrim()
		sameAddress := func(a, b Address) bool { return a.Addr == b.Addr && a.Current() == b.Current() }
		changed = changed || !slices.EqualFunc(before, n.Addresses, sameAddress)
	}
	return changed
}

// Addresses returns the sorted addresses of each name.
func (b *Cache) Addresses() map[string][]netip.Addr {
	all := make(map[string][]netip.Addr, len(b.Names))
	for name, n := range b.Names {
		addrs := make([]netip.Addr, 0, len(n.Addresses))
		for _, a := range n.Addresses {
			addrs = append(addrs, a.Addr)
		}
		all[name] = addrs
	}
	return all
}

// Clone returns a deep copy.
func (b Cache) Clone() Cache {
	c := Cache{Names: maps.Clone(b.Names)}
	for name, n := range c.Names {
		copied := *n
		copied.Addresses, copied.Targets = slices.Clone(n.Addresses), slices.Clone(n.Targets)
		c.Names[name] = &copied
	}
	return c
}

// Sanitize removes entries that no gateway would write. It is for a cache that comes from a file or from another machine.
func (b *Cache) Sanitize() {
	for name, n := range b.Names {
		if n == nil {
			delete(b.Names, name)
			continue
		}
		isUnusable := func(a Address) bool { return !a.Addr.IsValid() || a.Addr.Zone() != "" || a.Addr.Is4In6() }
		n.Addresses = slices.DeleteFunc(n.Addresses, isUnusable)
		n.sortAndTrim()
	}
}

// Shift adds an offset to all times in the cache, to convert them from another machine's clock to this one's.
func (b *Cache) Shift(by time.Duration) {
	move := func(t *time.Time) {
		if !t.IsZero() {
			*t = t.Add(by)
		}
	}
	for _, n := range b.Names {
		move(&n.Since)
		move(&n.LastQueried)
		for i := range n.Targets {
			move(&n.Targets[i].Last)
		}
		for i := range n.Addresses {
			move(&n.Addresses[i].Since)
			move(&n.Addresses[i].Last)
		}
	}
}

// Equal reports whether two caches are the same, apart from when names are next resolved.
func (b Cache) Equal(other Cache) bool {
	return maps.EqualFunc(b.Names, other.Names, (*Name).Equal)
}

// Equal is Cache.Equal for one name.
func (n *Name) Equal(c *Name) bool {
	sameResult := n.TTL == c.TTL && n.Failure == c.Failure && n.Since.Equal(c.Since)
	sameUse := n.LastQueried.Equal(c.LastQueried) && sameTargets(n.Targets, c.Targets)
	return sameResult && sameUse &&
		slices.EqualFunc(n.Addresses, c.Addresses, func(a, c Address) bool {
			return a.Addr == c.Addr && a.Since.Equal(c.Since) && a.Last.Equal(c.Last)
		})
}
