package agents

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/host/holderapi"
)

func TestANodeLearnsOnlyWhatTheHolderLacksOfItsOwnPods(t *testing.T) {
	netns.Test(t)
	node, partner := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddrPort("203.0.113.5:443")
	own := holderapi.Connection{Pod: netip.MustParseAddrPort("10.244.1.10:4000"), Partner: partner}
	foreign := holderapi.Connection{Pod: netip.MustParseAddrPort("10.244.2.10:4000"), Partner: partner}
	snap := cluster.Snapshot{
		Nodes: []cluster.Node{{Name: "n1", Addrs: []netip.Addr{node}}},
		Pods:  []cluster.Pod{{Node: "n1", Addrs: []netip.Addr{own.Pod.Addr()}}, {Node: "n2", Addrs: []netip.Addr{foreign.Pod.Addr()}}},
	}
	p := Probe{env: part.Env{Planned: func() (cluster.Plan, cluster.Snapshot) { return cluster.Plan{}, snap }}}
	if got, err := p.Lacking(node, []holderapi.Connection{own, foreign}); err != nil || !slices.Equal(got, []holderapi.Connection{own}) {
		t.Errorf("the holder lacks %v: %v", got, err)
	}
	if _, err := p.Lacking(node.Next(), []holderapi.Connection{own}); err == nil {
		t.Error("a host that is no Node gets an answer")
	}
	if _, err := p.Lacking(node, []holderapi.Connection{{Pod: own.Pod}}); err == nil {
		t.Error("a connection without a partner is accepted")
	}
}

func TestANodeResetsOnlyTheEndedConnectionsThatHang(t *testing.T) {
	netns.Test(t)
	node, vip := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.10")
	from := func(pod string) holderapi.Connection {
		return holderapi.Connection{Pod: netip.MustParseAddrPort(pod), Partner: netip.MustParseAddrPort("203.0.113.5:443")}
	}
	idle, pickedUp, answered := from("10.244.1.10:1"), from("10.244.1.10:2"), from("10.244.1.10:3")
	connecting, foreign := from("10.244.1.10:4"), from("10.244.2.10:1")
	const synSent = 1
	for c, e := range map[holderapi.Connection]conntrack.Entry{
		pickedUp:   {TCPState: conntrack.TCPEstablished},
		answered:   {TCPState: conntrack.TCPEstablished, Status: conntrack.SeenReply},
		connecting: {TCPState: synSent},
	} {
		e.Original, e.Reply, e.Timeout = tupleOf(c), tupleOf(c).Inverse(), time.Hour
		if err := conntrack.Insert(e); err != nil {
			t.Fatal(err)
		}
	}
	snap := cluster.Snapshot{Nodes: []cluster.Node{{Name: "n1", Addrs: []netip.Addr{node}}}}
	plan := cluster.Plan{Pods: []cluster.PlannedPod{{Node: "n1", Addr: idle.Pod.Addr()}, {Node: "n2", Addr: foreign.Pod.Addr()}}}
	p := Probe{env: part.Env{Planned: func() (cluster.Plan, cluster.Snapshot) { return plan, snap }}}
	for _, c := range []holderapi.Connection{idle, pickedUp, answered, connecting, foreign} {
		p.NotifyEnded(vip, []conntrack.Tuple{tupleOf(c)})
	}
	if got, err := p.Ended(node, vip); err != nil || !slices.Equal(got, []holderapi.Connection{idle, pickedUp}) {
		t.Errorf("the node is to reset %v: %v", got, err)
	}
	if got, err := p.Ended(node, vip.Next()); err != nil || len(got) > 0 {
		t.Errorf("for another VIP, the node is to reset %v: %v", got, err)
	}
	other := tupleOf(from("10.244.1.10:5"))
	entries := []conntrack.Entry{{Original: tupleOf(pickedUp)}, {Original: other}}
	if got := p.WithoutEnded(vip, entries); len(got) != 1 || got[0].Original != other {
		t.Errorf("not ended are %v, want only %v", got, other)
	}
}
