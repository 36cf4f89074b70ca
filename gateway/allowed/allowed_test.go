package allowed

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/gateway/part"
)

type view struct{ live bool }

func (v *view) Live() bool                  { return v.live }
func (v *view) Problems() []cluster.Problem { return nil }

func TestTheListOfASavedViewIsInDoubt(t *testing.T) {
	source := &view{}
	l := New(part.Env{}, source, "")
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
