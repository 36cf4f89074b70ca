package summary

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

func TestTheVerdictFollowsTheEffect(t *testing.T) {
	vip := netip.MustParseAddr("192.0.2.10")
	stated := func(notes []cluster.Problem) []cluster.Problem {
		if len(notes) == 0 {
			t.Fatal("the case has no note")
		}
		cluster.FillEffects(notes)
		return notes
	}
	zone := cluster.Snapshot{VIPZones: map[netip.Addr]string{vip: "west"}}
	oneFamily := cluster.Snapshot{
		Nodes:  []cluster.Node{{PodCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.1.0/24"), netip.MustParsePrefix("fd00::/64")}}},
		Routes: []cluster.Route{{Name: "payments", VIPs: []netip.Addr{vip}, Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}}}},
	}
	for name, c := range map[string]struct {
		notes []cluster.Problem
		want  string
	}{
		"an unknown zone":        {stated(cluster.UnknownZones(zone)), ""},
		"a route of one family":  {stated(cluster.Notes(oneFamily)), "may use the node's IP"},
		"a drop beside a bypass": {[]cluster.Problem{{Effect: cluster.Bypass}, {Effect: cluster.Drop}}, "gets no reply"},
		"a later release":        {[]cluster.Problem{{Reason: cluster.Misconfigured, Effect: "delay"}}, ""},
	} {
		if got := NotesHeadline(c.notes); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: the verdict is %q, want %q", name, got, c.want)
		}
	}
}
