package cluster

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/internal/inet"
)

func TestPodsChooseAmongTheVIPsOfTheirZone(t *testing.T) {
	pool := poolOf("192.0.2.16", 4).VIPs
	view := Snapshot{
		VIPZones:   VIPZones{pool[0]: "a", pool[1]: "a", pool[2]: "b", addr("192.0.2.99"): "c"},
		Namespaces: []Namespace{{Name: "shop"}},
		Routes:     []Route{{Name: "pool", VIPs: pool, PodSelector: &Selector{}, Destinations: []Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}}}},
	}
	want := map[string][]netip.Addr{"a": pool[:2], "b": pool[2:3], "c": pool, "": pool} // c has no VIP in this pool
	for j, zone := range []string{"a", "b", "c", ""} {
		node := Node{Name: "node-" + zone, Zone: zone, Addrs: []netip.Addr{netip.AddrFrom4([4]byte{10, 0, byte(j), 2})}}
		view.Nodes = append(view.Nodes, node)
		for i := range 50 {
			view.Pods = append(view.Pods, Pod{Namespace: "shop", Name: fmt.Sprint("web-", j, "-", i), Node: node.Name, Addrs: []netip.Addr{netip.AddrFrom4([4]byte{10, 244, byte(j), byte(i + 2)})}})
		}
	}
	plan, _ := Build(view, nil)
	chosen, got := plan.Of(inet.IPv4).WithChosenVIPs(), map[string][]netip.Addr{}
	for _, pod := range chosen.Pods {
		vip := chosen.Routes[pod.Routes[0]].VIP()
		got[pod.Node] = append(got[pod.Node], vip)
		if traced := Explain(view, "shop", pod.Name, Packet{Dst: addr("203.0.113.5"), Protocol: TCP, Port: 443}).VIP; traced != vip {
			t.Errorf("%s uses %s, and trace reports %s", pod.Name, vip, traced)
		}
	}
	for zone, vips := range want {
		if used := SortedAddrs(got["node-"+zone]); !slices.Equal(used, vips) {
			t.Errorf("pods in zone %q use %v, want %v", zone, used, vips)
		}
	}
}
