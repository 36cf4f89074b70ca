package agents

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/cluster"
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
