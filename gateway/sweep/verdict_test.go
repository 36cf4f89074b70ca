package sweep

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/snat"
)

// The cases are the gateway's half of the manual's table "What an edit does to open connections".
func TestWhatAnEditDoesToAConnectionAtTheGateway(t *testing.T) {
	pod, partner := netip.MustParseAddr("10.244.1.10"), netip.MustParseAddr("203.0.113.5")
	vips := []netip.Addr{netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.11")}
	view := func(edit func(*cluster.Snapshot)) (cluster.Snapshot, cluster.Plan) {
		snap := cluster.Snapshot{
			Nodes:  []cluster.Node{{Name: "n1", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}},
			Routes: []cluster.Route{{Name: "a", VIPs: vips[:1], Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}}}},
			Pods:   []cluster.Pod{{Namespace: "shop", Name: "web", UID: "1", Node: "n1", Addrs: []netip.Addr{pod}, Annotation: "a", Annotated: true}},
		}
		edit(&snap)
		plan, _ := cluster.Build(snap, vips)
		return snap, plan
	}
	for name, c := range map[string]struct {
		edit func(*cluster.Snapshot)
		want verdict
	}{
		"nothing changes":               {func(*cluster.Snapshot) {}, keep},
		"the route is renamed":          {func(s *cluster.Snapshot) { s.Routes[0].Name, s.Pods[0].Annotation = "b", "b" }, renumber},
		"the route gets another VIP":    {func(s *cluster.Snapshot) { s.Routes[0].VIPs = vips[1:] }, keep},
		"the pod is no longer selected": {func(s *cluster.Snapshot) { s.Pods[0].Annotated = false }, keep},
		"the destination is removed":    {func(s *cluster.Snapshot) { s.Routes[0].Destinations[0].CIDR = netip.MustParsePrefix("198.51.100.0/24") }, keep},
		"the route is deleted":          {func(s *cluster.Snapshot) { s.Routes = nil }, orphan},
		"the pod is deleted":            {func(s *cluster.Snapshot) { s.Pods = nil }, end},
		"another pod has the address":   {func(s *cluster.Snapshot) { s.Pods[0].UID = "2" }, end},
	} {
		s := newSweeper(51, vips)
		snap, before := view(func(*cluster.Snapshot) {})
		s.accumulate(snap, before)
		s.change.Before, s.change.Former, s.markedRoutes = before, cluster.Owners{}, before.Routes
		s.accumulate(view(c.edit))
		out := conntrack.Tuple{Protocol: unix.IPPROTO_TCP, Src: pod, SrcPort: 40000, Dst: partner, DstPort: 443}
		e := conntrack.Entry{Original: out, Reply: out.Inverse(), Zone: 51, Mark: snat.WithRoute(0, before.Routes[0].ID), Status: conntrack.SeenReply}
		e.Reply.Dst = vips[0]
		if got, _ := s.change.verdictFunc()(&e); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}
