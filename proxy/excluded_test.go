package proxy

import (
	"maps"
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

func TestOnlyPodsOfOtherNamespacesAreExcluded(t *testing.T) {
	at := func(last byte) []netip.Addr { return []netip.Addr{netip.AddrFrom4([4]byte{10, 244, 1, last})} }
	paying := map[string]string{"paying": "yes"}
	view := cluster.Snapshot{
		Namespaces: []cluster.Namespace{{Name: "shop", Labels: paying}, {Name: "lab"}},
		Pods: []cluster.Pod{
			{Namespace: "shop", Addrs: at(1)}, {Namespace: "lab", Addrs: at(1), Terminating: true}, {Namespace: "lab", Addrs: at(2)},
			{Namespace: "lab", Addrs: at(3), HostNetwork: true}, {Namespace: "lab", Addrs: at(4), Ended: true},
			{Namespace: "shop", Node: "n1"}, {Namespace: "lab"}, {Namespace: "lab", Node: "n1", Ended: true},
		},
	}
	if got, starting := deniedPods(view, cluster.Selector{MatchLabels: paying}); starting || !maps.Equal(got, map[netip.Addr]string{at(2)[0]: "lab"}) {
		t.Errorf("%v are excluded, and one is starting: %t", got, starting)
	}
}

// Istio's sidecar connects from 127.0.0.6 for a pod of any namespace.
func TestAForwardServesLocalhostAndNoSidecar(t *testing.T) {
	for client, served := range map[string]bool{"127.0.0.1": true, "::1": true, "127.0.0.6": false, "::6": false} {
		if refusal := new(Allowed).CheckForwardClient(netip.MustParseAddr(client)); (refusal == nil) != served {
			t.Errorf("%s gets %v", client, refusal)
		}
	}
}
