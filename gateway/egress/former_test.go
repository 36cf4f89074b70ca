package egress

import (
	"net/netip"
	"path/filepath"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/vip/sourceroute"
)

func TestAFormerPartnerKeepsItsWayWhileItHasConnections(t *testing.T) {
	vip, removed := netip.MustParseAddr("192.0.2.10"), netip.MustParsePrefix("203.0.113.0/24")
	open := map[vipPartner]bool{{vip, netip.MustParseAddr("203.0.113.9")}: true, {vip, netip.MustParseAddr("198.51.100.9")}: true}
	file := filepath.Join(t.TempDir(), "partners")
	var p formerPartners
	start := func() {
		p = formerPartners{file: file, connectedPartners: func() (map[vipPartner]bool, error) { return open, nil }}
		if err := p.load(); err != nil {
			t.Fatal(err)
		}
	}
	step := func(what string, routes []sourceroute.Route, after time.Duration, want int) {
		t.Helper()
		if err := p.update(inet.IPv4, routes, time.Now().Add(after)); err != nil {
			t.Fatal(err)
		}
		if got := p.addToPlan(inet.IPv4, cluster.Plan{}).Routes; len(got) != want {
			t.Errorf("%s: the added routes are %+v, want %d", what, got, want)
		}
	}
	start()
	step("with the destination", []sourceroute.Route{{Dst: removed, Interface: "eth0"}}, 0, 0)
	step("without it", nil, 0, 1)
	another := cluster.Plan{Routes: []cluster.PlannedRoute{{Name: "other", Destinations: []cluster.Destination{{CIDR: removed}}}}}
	if got := p.addToPlan(inet.IPv4, another).Routes; len(got) != 1 {
		t.Errorf("a former partner overrides another route: %+v", got)
	}
	step("later", nil, pruneEvery, 1)
	open = nil
	start()
	step("after a boot", nil, 0, 1)
	step("without connections", nil, pruneEvery, 0)
	start()
	step("after another boot", nil, 0, 0)
}
