package blocks

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/election/gossip"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/vip"
)

var theVIP = netip.MustParseAddr("192.0.2.10")

func TestOnlyLiveGatewaysWithAnotherBlockAreReported(t *testing.T) {
	block := netip.MustParsePrefix("198.51.100.0/24")
	env := part.Env{
		Name: "a", VIPs: []vip.VIP{{Addr: theVIP, Block: block}}, Blocks: cluster.Blocks{theVIP: block},
		State:   func(netip.Addr) election.Status { return election.Status{Holder: "a"} },
		Planned: func() (cluster.Plan, cluster.Snapshot) { return cluster.Plan{}, cluster.Snapshot{} },
	}
	members := []gossip.Member{
		{Name: "same", Alive: true, RTT: time.Millisecond, Advert: string(env.Blocks.Encode())},
		{Name: "old", Alive: true, RTT: time.Millisecond},
		{Name: "unasked", Alive: true},
		{Name: "dead", RTT: time.Millisecond},
	}
	found := New(env, func() []gossip.Member { return members }, nil, nil, nil).blockDisagreements()
	if len(found) != 1 || !strings.HasPrefix(found[0].Message, "gateway old has no block") {
		t.Errorf("the problems are %v", found)
	}
}

// In a history, s is a pod's segment, r a reply, and p a connection's progress.
// The pings between ( and ) are all lost, and those at ! are answered.
func TestLostPingsImpairOnlyIfTheTrafficGetsNoReplies(t *testing.T) {
	for name, c := range map[string]struct{ history, want string }{
		"an idle block":                   {"()()()", "note"},
		"one test":                        {"s(s)", "note"},
		"a route that comes late":         {"s()s!s()", "note"},
		"an undelivered block":            {"sr!sr()s()", "harm"},
		"its pods give up":                {"()s()()()", "harm"},
		"its repair behind a filter":      {"()s()sr()", "nothing"},
		"a filter":                        {"sr(sr)sr(sr)sr(sr)", "nothing"},
		"a filter, and sparse traffic":    {"()sr()()()", "nothing"},
		"a filter, and a dead partner":    {"()sssssr()sssssr()", "nothing"},
		"a reply that is under way":       {"()(s)", "note"},
		"a last ACK":                      {"()(sr)s()()()", "nothing"},
		"a filter, and a partner outage":  {"()srp()s()", "note"},
		"retransmissions to a new holder": {"(r)sr()s()", "harm"},
		"a fault with late replies":       {"sr!(r)sr()s()", "harm"},
	} {
		w := Watch{env: part.Env{VIPs: []vip.VIP{{Addr: theVIP, Routed: true}}}}
		var before, now traffic
		progress := false
		for _, event := range c.history {
			switch event {
			case 's':
				now.sent++
			case 'r':
				now.replies++
			case 'p':
				progress = true
			case '(':
				before = now
			case ')':
				w.blockTests.record(theVIP, deliveryTest{allLost: true, before: before, after: now, routerFiltersPings: progress})
				progress = false
			case '!':
				w.blockTests.record(theVIP, deliveryTest{passed: true})
			}
		}
		got := "nothing"
		if w.blockTests.last(theVIP).isGatewayFault {
			got = "harm"
		} else if len(w.deliveryNotes()) > 0 {
			got = "note"
		}
		if got != c.want {
			t.Errorf("%s: the result is %s, want %s", name, got, c.want)
		}
	}
}
