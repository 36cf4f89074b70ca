package cluster

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
)

func TestAnotherTeamsRouteIsNoLikelySpelling(t *testing.T) {
	for _, team := range []string{"billing", "ads"} {
		_, found := Build(Snapshot{
			Routes:     []Route{{Name: "bank", VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, NamespaceSelector: Selector{MatchLabels: map[string]string{"team": "billing"}}}},
			Namespaces: []Namespace{{Name: team, Labels: map[string]string{"team": team}, Annotated: true, Annotation: "bnak"}},
		}, nil)
		if strings.Contains(fmt.Sprint(found), "did you mean bank") != (team == "billing") {
			t.Errorf("%s: %v", team, found)
		}
	}
}

func TestNoAdviceMakesANodesAddressAVIP(t *testing.T) {
	for vip, want := range map[string]bool{"192.0.2.3": false, "192.0.2.21": true} {
		_, found := Build(Snapshot{
			Routes: []Route{{Name: "bank", VIPs: []netip.Addr{netip.MustParseAddr(vip)}}},
			Nodes:  []Node{{Name: "n3", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.3")}}},
		}, []netip.Addr{netip.MustParseAddr("192.0.2.10")})
		if said := fmt.Sprint(found); strings.Contains(said, "add it to") != want || !strings.Contains(said, "correct spec.vip") {
			t.Errorf("%s: %s", vip, said)
		}
	}
}
