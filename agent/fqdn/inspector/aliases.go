package inspector

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/cluster"
)

const (
	// maxAliases is the maximum number of aliases. Each is kept for aliasKeptFor after its last use.
	maxAliases   = 256
	aliasKeptFor = 24 * time.Hour
	// aliasEvictableAfter is how long an alias must be unused before another may evict it. That limits the churn, because each
	// new alias rewrites an nftables chain.
	aliasEvictableAfter = time.Hour
)

// Aliases are DNS names that no route lists, but that pods have queried and whose CNAME chain led to a route's hostname. While
// the agent is down, the node's rules drop the DNS responses for the routes' hostnames, so that no pod learns an address that
// would bypass the VIP. The rules need the aliases to drop those responses too.
type Aliases struct {
	grown func() // called when an alias is added

	mu   sync.Mutex
	used map[string]time.Time // when each alias was last queried
}

// plainName matches the names that have no escape sequences, so that their text equals their bytes in a DNS packet.
var plainName = regexp.MustCompile(`^[a-z0-9_.-]+$`)

func (a *Aliases) add(name string, hosts []fqdnDestination) {
	// A name that is a route's hostname plus a search domain needs no alias, because the rules for the hostname match it
	// already. CoreDNS's autopath answers such names with a CNAME.
	if !plainName.MatchString(name) || slices.ContainsFunc(hosts, func(h fqdnDestination) bool { return beginsWith(name, h.Host) }) {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	_, known := a.used[name]
	if !known && len(a.used) >= maxAliases {
		a.forget(aliasEvictableAfter)
	}
	if !known && len(a.used) >= maxAliases {
		return
	}
	if a.used == nil {
		a.used = map[string]time.Time{}
	}
	a.used[name] = time.Now()
	if !known {
		a.grown()
	}
}

// beginsWith reports whether the hostname pattern host matches the name, or the name's first labels.
func beginsWith(name, host string) bool {
	for end := len(name); end > 0; end = strings.LastIndexByte(name[:end], '.') {
		if cluster.HostMatches(host, name[:end]) {
			return true
		}
	}
	return false
}

// List returns the aliases, sorted.
func (a *Aliases) List() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.forget(aliasKeptFor)
	return slices.Sorted(maps.Keys(a.used))
}

// Restore takes in the aliases of an earlier agent, as if they had just been used.
func (a *Aliases) Restore(names []string) {
	for _, name := range names {
		if _, is := dns.IsDomainName(name); is {
			a.add(name, nil)
		}
	}
}

func (a *Aliases) forget(unusedFor time.Duration) {
	maps.DeleteFunc(a.used, func(_ string, used time.Time) bool { return time.Since(used) > unusedFor })
}
