package gateway

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/gateway/replication"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/status/conditions"
)

func TestAnAuditWithoutALogIsRemarkedInTheConditions(t *testing.T) {
	vips := []netip.Addr{netip.MustParseAddr("192.0.2.10")}
	r := &Gateway{desired: &desiredState{}, mirror: &replication.Mirror{}, plan: cluster.Plan{Routes: []cluster.PlannedRoute{
		{Name: "payments", VIPs: vips, RouteOptions: cluster.RouteOptions{Audit: true}},
	}}}
	r.parts = []part.Part{r.replicationPart()}
	state := conditions.ReplicaState{Applied: true, Plan: r.plan, VIPs: []status.VIP{{Addr: vips[0], Holder: "a", Held: true}}, Problems: r.reportedProblems()}
	changes := conditions.Changes(state, []conditions.Route{{Name: "payments", VIPs: vips}}, time.Unix(0, 0))
	if len(changes) != 1 {
		t.Fatalf("the changes are %+v", changes)
	}
	if s := changes[0].Status; !strings.Contains(s.Accepted.Message, "keeps no audit log") || s.Accepted.Status != conditions.True || s.Programmed.Status != conditions.True {
		t.Errorf("the route's status is %+v", s)
	}
}

func TestAFaultDropsTrafficOnlyOnTheHolder(t *testing.T) {
	held := netip.MustParseAddr("192.0.2.10")
	other := held.Next()
	it := cluster.Object{Name: "it"}
	s := status.Status{
		VIPs: []status.VIP{{Addr: held, Held: true}, {Addr: other}},
		Problems: []cluster.Problem{
			cluster.DestinationUnrouted.On(it, "").Harming(held), cluster.DestinationUnrouted.On(it, "").Harming(other),
			cluster.MoverFailing.On(it, "").Harming(held), cluster.CNIHidesDNS.On(it, ""),
		},
		Notes: []cluster.Problem{cluster.ZoneUnknown.On(it, "")},
	}
	fillEffects(&s)
	for i, want := range []cluster.Effect{cluster.Drop, cluster.NoEffect, cluster.NoEffect, cluster.Bypass} {
		if got := s.Problems[i].Effect; got != want {
			t.Errorf("problem %d has the effect %q, want %q", i, got, want)
		}
	}
	if s.Notes[0].Effect != cluster.NoEffect {
		t.Error("a note states no effect, so its readers will guess one")
	}
}
