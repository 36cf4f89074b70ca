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
		{Name: "same", Alive: true, RTT: time.Millisecond, Advert: string(env.Blocks.Advert())},
		{Name: "old", Alive: true, RTT: time.Millisecond},
		{Name: "unasked", Alive: true},
		{Name: "dead", RTT: time.Millisecond},
	}
	found := New(env, func() []gossip.Member { return members }, nil, nil).blockDisagreements()
	if len(found) != 1 || !strings.HasPrefix(found[0].Message, "gateway old has no block") {
		t.Errorf("the problems are %v", found)
	}
}

func TestOnlyARepeatedTotalLossImpairs(t *testing.T) {
	var d blockDelivery
	for i, step := range []struct{ total, harms bool }{{true, false}, {true, true}, {false, false}, {false, false}, {true, false}} {
		d.note(theVIP, deliveryTest{total: step.total})
		if got := d.last(theVIP).harms; got != step.harms {
			t.Errorf("after test %d, harms is %v", i, got)
		}
	}
}
