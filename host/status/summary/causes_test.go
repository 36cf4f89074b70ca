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

func TestCausesFollowTheKinds(t *testing.T) {
	route := cluster.KindRoute.Named
	var got []string
	for _, c := range Causes([]cluster.Problem{
		cluster.ObjectInvalid.On(route("old"), "no VIP"),
		cluster.ObjectInvalid.On(route("older"), "a bad port"),
		cluster.TunnelPortClash.On(route("a"), "the same words"),
		cluster.FwmarkClash.On(route("b"), "the same words"),
		cluster.PartnerStoppedAnswering.On(route("payments"), "203.0.113.1:443 is silent"),
		cluster.PartnerStoppedAnswering.On(route("ledger"), "203.0.113.2:443 is silent"),
		cluster.RolloutStopped.On(cluster.Object{Name: "Sallyport"}, "has stopped"),
	}) {
		got = append(got, strings.TrimSpace(c.String()+" "+c.Similar))
	}
	want := `[Misconfigured] [rollout-stopped] Sallyport: has stopped
[PartnerFails] [partner-stopped-answering] EgressRoute payments: 203.0.113.1:443 is silent
[PartnerFails] [partner-stopped-answering] EgressRoute ledger: 203.0.113.2:443 is silent
[Invalid] [object-invalid] EgressRoute old: no VIP and 1 like it: older
[Misconfigured] [tunnel-port-clash] EgressRoute a: the same words
[Misconfigured] [fwmark-clash] EgressRoute b: the same words`
	if text := strings.Join(got, "\n"); text != want {
		t.Errorf("got\n%s\nwant\n%s", text, want)
	}
}
