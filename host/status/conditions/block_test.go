package conditions

import (
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
)

func TestTheHolderOfABlockWritesTheStatusOfItsRoutes(t *testing.T) {
	v := status.VIP{Addr: netip.MustParseAddr("192.0.2.10"), Block: netip.MustParsePrefix("198.19.0.0/22"), Holder: "gw-0", Held: true}
	s := ReplicaState{Name: "gw-0", Node: "n1", Applied: true, VIPs: []status.VIP{v}, Plan: cluster.Plan{Routes: []cluster.PlannedRoute{{Name: "tenant"}}}}
	got := Changes(s, []Route{{Name: "tenant", VIPs: []netip.Addr{v.Block.Addr()}}}, noon)
	if len(got) != 1 || got[0].Status.Programmed.Status != True || got[0].Status.Holder != "n1" {
		t.Errorf("the route is not programmed on n1: %+v", got)
	}
}
