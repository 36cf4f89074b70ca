package conditions

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
)

func TestProgrammedOfAPool(t *testing.T) {
	var pool []netip.Addr
	for a := netip.MustParseAddr("192.0.2.10"); len(pool) < 16; a = a.Next() {
		pool = append(pool, a)
	}
	for name, c := range map[string]struct {
		change        func(*ReplicaState)
		want, message string // "": no status is written
	}{
		"all are held":               {func(*ReplicaState) {}, "True/Programmed", "gateway gw-1 holds 192.0.2.25"},
		"the last VIP is on its way": {func(s *ReplicaState) { s.VIPs[15].Holder, s.VIPs[15].Since = "", noon }, "", ""},
		"nobody has the last VIP":    {func(s *ReplicaState) { s.VIPs[15].Holder = "" }, "False/NoHolder", "no gateway holds 192.0.2.25"},
		"an agent lacks the block": {func(s *ReplicaState) {
			s.Problems = []cluster.Problem{{Object: cluster.KindRoute.Named("crawler"), Reason: cluster.Outdated, Message: "the agent on Node n7"}}
		}, "False/Outdated", "the agent on Node n7"},
	} {
		s := ReplicaState{Name: "gw-0", Node: "n1", Applied: true, Plan: cluster.Plan{Routes: []cluster.PlannedRoute{{Name: "crawler", VIPs: pool}}}}
		for _, a := range pool {
			s.VIPs = append(s.VIPs, status.VIP{Addr: a, Holder: "gw-1", Since: noon.Add(-2 * NoHolderGrace)})
		}
		s.VIPs[0].Holder, s.VIPs[0].Held = "gw-0", true
		c.change(&s)
		var got, message string
		for _, change := range Changes(s, []Route{{Name: "crawler", VIPs: pool}}, noon) {
			p := change.Status.Programmed
			got, message = string(p.Status)+"/"+p.Reason, p.Message
		}
		if got != c.want || !strings.Contains(message, c.message) {
			t.Errorf("%s: %s %q, want %s %q", name, got, message, c.want, c.message)
		}
	}
}
