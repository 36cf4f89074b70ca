package egress

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/vip/sourceroute"
)

func TestTheFastPathGetsAnFwmarkOnlyIfTheTablesDiffer(t *testing.T) {
	vip := netip.MustParseAddr("192.0.2.10")
	policyRoute := tunnel.PolicyRoute{Mark: 0x100}
	policyRoute.VIP = vip
	routes := New(part.Env{PolicyRoutes: []tunnel.PolicyRoute{policyRoute}}, "", nil)
	for differ, want := range map[bool]uint32{false: 0, true: 0x100} {
		routes.families[inet.IPv4] = routing{own: map[netip.Addr]sourceroute.VIPTable{vip: {}}, sharedMisroutes: differ}
		if got := routes.FastPathMark(vip); got != want || routes.Mark(vip) != 0x100 {
			t.Errorf("the tables differ: %t; the fast path's fwmark is %#x, want %#x", differ, got, want)
		}
	}
}

func TestOnlyAMissingRouteImpairs(t *testing.T) {
	vip := netip.MustParseAddr("192.0.2.10")
	dst := netip.MustParsePrefix("203.0.113.0/24")
	for name, c := range map[string]struct {
		stray           sourceroute.Stray
		problems, notes int
		impairs, astray bool
	}{
		"no route":          {stray: sourceroute.Stray{}, problems: 1, impairs: true},
		"a route to a part": {stray: sourceroute.Stray{PartlyRoutable: true}, notes: 1},
		"another interface": {stray: sourceroute.Stray{Interface: "eth1", OutInterface: "eth0"}, problems: 1, astray: true},
	} {
		c.stray.VIP = vip
		c.stray.Dst = dst
		c.stray.Route = "payments"
		routes := New(part.Env{}, "", nil)
		routes.families[inet.IPv4] = routing{strays: []sourceroute.Stray{c.stray}}
		var s status.Status
		routes.Part().Describe(&s, cluster.Plan{})
		s.Collect(routes.Part().HealthChecks)
		if len(s.Problems) != c.problems || len(s.Notes) != c.notes || (cluster.FaultsOf(s.Problems, vip) != 0) != c.impairs {
			t.Errorf("%s: the problems are %+v, and the notes %+v", name, s.Problems, s.Notes)
		}
		if why := routes.WhyWrongInterface(vip); strings.Contains(why, "leaves through eth0") != c.astray {
			t.Errorf("%s: Bypasses returns %q", name, why)
		}
	}
}
