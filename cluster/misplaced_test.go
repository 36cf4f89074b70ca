package cluster

import (
	"net/netip"
	"strings"
	"testing"
)

func TestAVIPThatBelongsToSomethingElseIsNamed(t *testing.T) {
	nodes := []Node{
		{Name: "n1", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}, PodCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.1.0/24")}},
		{Name: "n2", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("192.0.2.32")}},
	}
	heldThere := func(vip netip.Addr, node string) bool {
		return vip == netip.MustParseAddr("192.0.2.32") && node == "n2"
	}
	for vip, want := range map[string]string{
		"192.0.2.10": "", "192.0.2.2": "192.0.2.2 is an address of Node n2", "192.0.2.32": "", "10.244.1.7": "in the pod CIDR of Node n1 (10.244.1.0/24)",
	} {
		found := MisplacedVIPs(Snapshot{Routes: []Route{{Name: "payments", VIPs: []netip.Addr{netip.MustParseAddr(vip)}}}, Nodes: nodes}, heldThere)
		switch {
		case want == "" && len(found) > 0:
			t.Errorf("%s: %v", vip, found)
		case want != "" && (len(found) != 1 || found[0].Object != routeObject("payments") || !strings.Contains(found[0].Message, want)):
			t.Errorf("%s: %v, want %q", vip, found, want)
		}
	}
}

func TestARouteToAServicesAddressIsNamed(t *testing.T) {
	s := Snapshot{ServiceRanges: []netip.Prefix{netip.MustParsePrefix("10.96.0.0/12"), netip.MustParsePrefix("fd00:96::/112")}}
	for _, cidr := range []string{"0.0.0.0/0", "10.0.0.0/8", "10.96.7.7/32", "203.0.113.0/24"} { // wide ones work
		s.Routes = append(s.Routes, Route{Name: cidr, Destinations: []Destination{{CIDR: netip.MustParsePrefix("198.51.100.0/24")}, {CIDR: netip.MustParsePrefix(cidr)}}})
	}
	found := DestinationsInServiceCIDR(s)
	if len(found) != 1 || found[0].Object != routeObject("10.96.7.7/32") || found[0].Field != "spec.destinations[1].cidr" || !strings.Contains(found[0].Message, "Service CIDR (10.96.0.0/12)") {
		t.Errorf("%v", found)
	}
}
