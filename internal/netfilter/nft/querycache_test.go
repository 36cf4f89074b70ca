package nft

import (
	"reflect"
	"testing"

	"github.com/sallyport/sallyport/internal/netfilter"
)

func TestCachedQuestionRulesAreThoseThatWouldBeCompiled(t *testing.T) {
	cache := newFlattenCache()
	asks := func(name string, at int) netfilter.Match {
		return netfilter.Match{DNSQuery: &netfilter.QueryName{Name: name, At: at}}
	}
	fromPort := asks("a.example", 20)
	fromPort.DstPort = 53
	for range 2 {
		for _, r := range []netfilter.Rule{
			{Match: asks("a.example", 20), Action: netfilter.Drop{}},
			{Match: asks("a.example", 21), Action: netfilter.Drop{}},
			{Match: asks("b.example", 20), Action: netfilter.Drop{}},
			{Match: asks("a.example", 20), Action: netfilter.Drop{}, Count: "c"},
			{Match: asks("a.example", 20), Action: netfilter.Return{}},
			{Match: fromPort, Action: netfilter.Drop{}},
		} {
			for _, f := range []family{ipv4, ipv6} {
				w := &wantedTable{family: f, cache: cache}
				got, _ := w.cachedKernelRules(r)
				if want, err := w.kernelRules(r); err != nil || !reflect.DeepEqual(got, want) {
					t.Errorf("%v in family %s has other lines from the cache: %v", r, f, err)
				}
			}
		}
	}
	if len(cache.queryRules) != 8 {
		t.Errorf("the cache has %d rules, want 8", len(cache.queryRules))
	}
}
