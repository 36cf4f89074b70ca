package steer_test

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/internal/cidrs"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

func TestADeletedRoutesPartnerInThePodPoolIsCaught(t *testing.T) {
	pool, loopback := netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("127.0.0.0/8")
	deleted := cluster.Hold{
		Kind: cluster.HoldDeleted, From: cluster.Senders{Pods: []netip.Addr{netip.MustParseAddr("10.244.1.10")}},
		To: nf.Classifier{
			DefaultTargets: []nf.Target{{CIDR: netip.MustParsePrefix("10.20.0.5/32"), Value: cluster.Matched}},
			Except:         []netip.Prefix{netip.MustParsePrefix("10.128.0.0/9"), loopback},
		},
	}
	caught := steer.NewCaught()
	node := steer.Node{Plan: cluster.Plan{Excluded: []netip.Prefix{pool, loopback}}, Holds: []cluster.Hold{deleted}}
	caught.Add(node, cluster.Hairpin{}, steer.Responses{})
	if want := []netip.Prefix{loopback}; !slices.Equal(caught.Except, want) {
		t.Errorf("packets to %v are never caught, want only %v", caught.Except, want)
	}
}

func TestAHostInABlockIsCaughtAlsoInsideThePodPool(t *testing.T) {
	pod, vip, host := netip.MustParseAddr("10.244.1.10"), netip.MustParseAddr("10.1.0.10"), netip.MustParseAddr("10.1.0.150")
	otherNode := netip.MustParsePrefix("192.0.2.2/32")
	for _, pool := range [][]netip.Prefix{nil, {netip.MustParsePrefix("10.0.0.0/8")}} {
		everything := []cluster.Destination{{CIDR: netip.MustParsePrefix("0.0.0.0/0")}}
		view := cluster.Snapshot{
			Namespaces: []cluster.Namespace{{Name: "shop"}}, PodPool: pool,
			Nodes: []cluster.Node{
				{Name: "n1", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}},
				{Name: "n2", Addrs: []netip.Addr{otherNode.Addr()}},
			},
			Pods: []cluster.Pod{{Namespace: "shop", Name: "pay", Node: "n1", Addrs: []netip.Addr{pod}}},
			Routes: []cluster.Route{
				{Name: "all", VIPs: []netip.Addr{vip}, PodSelector: &cluster.Selector{}, Destinations: everything},
			},
		}.WithBlocks(cluster.Blocks{vip: netip.MustParsePrefix("10.1.0.128/27")})
		plan, _ := cluster.Build(view, nil)
		caught := steer.NewCaught()
		node := steer.Node{Plan: plan, Holds: cluster.NodeView{Snapshot: view, Plan: plan}.Holds(), Overlay: true}
		caught.Add(node, cluster.Hairpin{}, steer.Responses{})
		catches := func(to nf.Target) bool { return to.CIDR.Contains(host) && !cidrs.Contain(to.Except, host) }
		if cidrs.Contain(caught.Except, host) || !slices.ContainsFunc(caught.Classes[caught.Pods[pod].Class], catches) {
			t.Errorf("with the pool %v, the host's packets bypass netfilter", pool)
		}
		if !slices.Contains(caught.Except, otherNode) {
			t.Errorf("with the pool %v, each class has a copy of the nodes' addresses", pool)
		}
	}
}
