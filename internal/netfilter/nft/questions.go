package nft

import (
	"reflect"

	"github.com/sallyport/sallyport/internal/netfilter"
)

// This file caches the compiled rules that match a DNS query name. A table has such a rule for each hostname of a route, and
// compiling thousands of them would be most of an Apply.

// questionRule is the cache key of a rule that does nothing but count and drop the DNS messages for one query name.
type questionRule struct {
	family   family
	question netfilter.Question
	counter  string
}

// mostQuestionRules limits the cache, which otherwise keeps the hostnames of deleted routes.
const mostQuestionRules = 1 << 15

// cachedKernelRules is like kernelRules, but compiles the rule of each queryRuleKey only once.
func (w *wanted) cachedLines(r netfilter.Rule) (lines []line, err error) {
	if _, drops := r.Action.(netfilter.Drop); r.Match.Asks == nil || !drops || r.Why != "" || !onlyAsks(r.Match) {
		return w.lines(r)
	}
	key, known := questionRule{w.family, *r.Match.Asks, r.Count}, w.cache.questions
	if lines = known[key]; lines == nil {
		if len(known) == mostQuestionRules {
			clear(known)
		}
		lines, err = w.lines(r)
		known[key] = lines
	}
	return lines, err
}

// onlyAsks reports whether DNSQuery is the only field set in m.
func onlyAsks(m netfilter.Match) bool {
	m.Asks = nil
	return reflect.ValueOf(&m).Elem().IsZero()
}
