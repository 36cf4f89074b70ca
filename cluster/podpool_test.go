package cluster

import (
	"net/netip"
	"testing"
)

func TestPartnersAreCutOutOfThePodPool(t *testing.T) {
	vip := netip.MustParseAddr("192.0.2.10")
	route := Route{Name: "a", VIPs: []netip.Addr{vip}, PodSelector: &Selector{}, Destinations: []Destination{
		{Host: "pay.example"}, {CIDR: netip.MustParsePrefix("10.51.0.0/24"), Except: ranges("10.51.0.0/25")},
	}}
	for _, p := range ranges("0.0.0.0/0", "10.50.0.0/24", "10.60.0.0/23", "10.244.1.0/24", "10.96.0.0/24", "172.16.0.0/24") {
		route.Destinations = append(route.Destinations, Destination{CIDR: p})
	}
	view := Snapshot{
		Routes: []Route{route}, Namespaces: []Namespace{{Name: "shop"}}, Names: Names{vip: {"pay.example": {netip.MustParseAddr("10.70.0.9")}}},
		Pods:    []Pod{{Namespace: "shop", Name: "p", Node: "n1", Addrs: []netip.Addr{netip.MustParseAddr("10.244.1.1")}}},
		Nodes:   []Node{{Name: "n1", Addrs: []netip.Addr{netip.MustParseAddr("10.50.0.1")}, PodCIDRs: ranges("10.244.1.0/24")}},
		PodPool: ranges("10.0.0.0/8", "172.16.0.0/24"), Internal: ranges("10.96.0.0/12"),
	}
	free := NodeView{Snapshot: view, PodRanges: UnknownPodRanges{Ranges: ranges("10.0.0.0/8")}}.outsideCluster().Except
	for dst, steered := range map[string]bool{
		"10.50.0.9": true, "10.70.0.9": true, "10.51.0.200": true, "203.0.113.9": true,
		"10.51.0.9": false, "10.60.0.9": false, "10.70.0.10": false, "10.50.0.1": false, "10.244.1.9": false, "10.96.0.9": false, "172.16.0.9": false,
	} {
		addr := netip.MustParseAddr(dst)
		if e := Explain(view, "shop", "p", Packet{Dst: addr, Protocol: TCP, Port: 443}); (e.Route != "") != steered || view.IsInternalFunc()(addr) == steered {
			t.Errorf("%s has the route %q, and is inside the cluster: %t", dst, e.Route, view.IsInternalFunc()(addr))
		}
		if _, reachable := rangeOf(addr, free); reachable == steered {
			t.Errorf("a routeless pod reaches %s: %t", dst, reachable)
		}
	}
}
