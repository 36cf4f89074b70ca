package agent

import (
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/flows/conntrack"
)

// A connection is over with its pod, whoever opened it: the partner is no pod, and was none.
func TestAConnectionIsOverWithItsPod(t *testing.T) {
	web, db, partner := netip.MustParseAddr("10.244.1.10"), netip.MustParseAddr("10.244.1.11"), netip.MustParseAddr("203.0.113.5")
	pods := func(addrs ...netip.Addr) (all []cluster.Pod) {
		for _, a := range addrs {
			all = append(all, cluster.Pod{Namespace: "shop", Name: a.String(), UID: a.String(), Addrs: []netip.Addr{a}})
		}
		return all
	}
	for _, c := range []struct {
		name     string
		from, to netip.Addr
		started  bool // the agent has, with db alone
		want     bool
	}{
		{"outgoing", db, partner, false, false},
		{"outgoing, its pod is gone", web, partner, false, true},
		{"a callback", partner, db, false, false},
		{"a callback, its pod is gone", partner, web, false, true},
		{"outgoing after a start", db, partner, true, false},
		{"outgoing after a start, of no pod", web, partner, true, true},
		{"a callback after a start", partner, db, true, false},
		{"a callback after a start, to no pod", partner, web, true, true},
	} {
		var m sweepState
		if !c.started {
			m.follow(pods(web, db), cluster.Plan{})
			m.ended = cluster.Owners{}
		}
		m.follow(pods(db), cluster.Plan{})
		original := conntrack.Tuple{Src: c.from, Dst: c.to, Protocol: 17}
		if got := m.podGone(&conntrack.Entry{Original: original, Reply: original.Inverse()}); got != c.want {
			t.Errorf("%s: over %t", c.name, got)
		}
	}
}
