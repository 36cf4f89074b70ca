package nft

import (
	"reflect"

	"github.com/sallyport/sallyport/internal/netfilter"
)

// This file caches the compiled rules that match a DNS query name. A table has such a rule for each hostname of a route, and
// compiling thousands of them would be most of an Apply.

// queryRuleKey is the cache key of a rule that does nothing but count and drop the DNS messages for one query name.
type queryRuleKey struct {
	family   family
	question netfilter.QueryName
	counter  string
}

// maxCachedQueryRules limits the cache, which otherwise keeps the hostnames of deleted routes.
const maxCachedQueryRules = 1 << 15

// cachedKernelRules is like kernelRules, but compiles the rule of each queryRuleKey only once.
func (w *wantedTable) cachedKernelRules(r netfilter.Rule) (rules []kernelRule, err error) {
	_, drops := r.Action.(netfilter.Drop)
	isPlainDrop := drops && r.Why == ""
	if r.Match.DNSQuery == nil || !isPlainDrop || !matchesOnlyQueryName(r.Match) {
		return w.kernelRules(r)
	}
	key, cached := queryRuleKey{w.family, *r.Match.DNSQuery, r.Count}, w.cache.queryRules
	if rules = cached[key]; rules == nil {
		if len(cached) == maxCachedQueryRules {
			clear(cached)
		}
		rules, err = w.kernelRules(r)
		cached[key] = rules
	}
	return rules, err
}

// matchesOnlyQueryName reports whether DNSQuery is the only field set in m.
func matchesOnlyQueryName(m netfilter.Match) bool {
	m.DNSQuery = nil
	return reflect.ValueOf(&m).Elem().IsZero()
}
