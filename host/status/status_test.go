package status

import (
	"encoding/json"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

func TestARouteAndAPodOfBothFamilies(t *testing.T) {
	four, six := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("2001:db8:2::10")
	pod := func(addr, name string) cluster.PlannedPod {
		return cluster.PlannedPod{Addr: netip.MustParseAddr(addr), Namespace: "shop", Name: name}
	}
	var s Status
	s.SetRoutesAndPods(cluster.Plan{
		Routes: []cluster.PlannedRoute{{Name: "both", VIPs: []netip.Addr{four, six}}, {Name: "one", VIPs: []netip.Addr{four}}},
		Pods:   []cluster.PlannedPod{pod("10.244.1.10", "a"), pod("10.244.1.11", "b"), pod("2001:db8:244::10", "a"), pod("2001:db8:244::12", "c")},
	})
	if both, one := s.Routes[0].Addresses(), s.Routes[1].Addresses(); both != "192.0.2.10, 2001:db8:2::10" || one != "192.0.2.10" {
		t.Errorf("%q and %q", both, one)
	}
	var names string
	for _, p := range Distinct(s.Pods) {
		names += p.Name
	}
	if len(s.Pods) != 4 || names != "abc" {
		t.Errorf("%d addresses are of the pods %q", len(s.Pods), names)
	}
	// A route with one VIP is in JSON what it was in every release.
	text, err := json.Marshal(s.Routes)
	if err != nil || strings.Count(string(text), `"vips":["192.0.2.10","2001:db8:2::10"]`) != 1 || strings.Count(string(text), `"vips"`) != 1 {
		t.Errorf("%s %v", text, err)
	}
}
