package allowlistserver

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/gateway/part"
)

type view struct{ live bool }

func (v *view) Live() bool                  { return v.live }
func (v *view) Problems() []cluster.Problem { return nil }

type group struct {
	lacks  netip.Addr
	quorum bool
}

func (g *group) CanBeHeld(vip netip.Addr) bool { return vip != g.lacks }
func (g *group) HasQuorum() bool               { return g.quorum }

func TestTheListHasOnlyAddressesThatTheGatewaysCanHold(t *testing.T) {
	right, typo := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.100")
	gateways := &group{lacks: typo}
	l := New(part.Env{}, &view{live: true}, gateways, "")
	l.Learn(cluster.Snapshot{}, cluster.Plan{Routes: []cluster.PlannedRoute{{Name: "payments", VIPs: []netip.Addr{typo, right}}}})
	if list, _ := l.current(); !strings.Contains(list.Doubt, "payments") {
		t.Errorf("before the other gateways are heard: %+v", list)
	}
	gateways.quorum = true
	if list, _ := l.current(); list.Doubt != "" || !slices.Equal(list.Entries[0].Addresses, []netip.Addr{right}) {
		t.Errorf("with a typo: %+v", list)
	}
	gateways.lacks = netip.Addr{}
	if list, _ := l.current(); !slices.Equal(list.Entries[0].Addresses, []netip.Addr{typo, right}) {
		t.Errorf("once another gateway has the VIP: %+v", list)
	}
}

func TestTheListOfASavedViewIsInDoubt(t *testing.T) {
	source := &view{}
	l := New(part.Env{}, source, &group{}, "")
	if _, known := l.current(); known {
		t.Error("there is a list before the first view")
	}
	vips := []netip.Addr{netip.MustParseAddr("192.0.2.10")}
	l.Learn(cluster.Snapshot{}, cluster.Plan{Routes: []cluster.PlannedRoute{{Name: "payments", VIPs: vips}}})
	if list, _ := l.current(); !strings.Contains(list.Doubt, "saved") {
		t.Errorf("from a saved view: %+v", list)
	}
	source.live = true
	if list, _ := l.current(); list.Doubt != "" || len(list.Entries) != 1 || list.Entries[0].Addresses[0] != vips[0] {
		t.Errorf("from a live view: %+v", list)
	}
}
