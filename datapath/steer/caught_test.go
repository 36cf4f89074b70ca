package steer_test

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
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
