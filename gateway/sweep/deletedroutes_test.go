package sweep

import (
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/snat"
)

func TestAHolderRestoresTheRemappedConnectionsOfARouteThatReturns(t *testing.T) {
	netns.Test(t)
	vip, pod, partner := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("10.244.1.10"), netip.MustParsePrefix("203.0.113.5/32")
	planWith := func(id uint16, vip netip.Addr) cluster.Plan {
		return cluster.Plan{
			Routes: []cluster.PlannedRoute{{Name: "bank", ID: id, VIPs: []netip.Addr{vip}, Destinations: []cluster.Destination{{CIDR: partner}}}},
			Pods:   []cluster.PlannedPod{{Addr: pod, Routes: []int{0}}},
		}
	}
	for i, c := range []struct {
		name     string
		vip      netip.Addr
		uid      string
		away     time.Duration
		standby  bool
		restored bool
	}{
		{name: "the route returns", vip: vip, uid: "first", restored: true},
		{name: "with another VIP", vip: vip.Next(), uid: "first"},
		{name: "for another pod", vip: vip, uid: "second"},
		{name: "too late", vip: vip, uid: "first", away: remappedKeptFor},
		{name: "on a standby", vip: vip, uid: "first", standby: true},
	} {
		s := newSweeper(uint16(i+1), []netip.Addr{vip})
		s.promptACKs, s.log = func(netip.Addr) {}, slog.Default()
		s.held = func() map[netip.Addr]bool { return map[netip.Addr]bool{vip: !c.standby} }
		follow := func(uid string, plan cluster.Plan) []conntrack.Entry {
			if err := s.Update(cluster.Snapshot{Pods: []cluster.Pod{{Namespace: "shop", Name: "web", UID: uid, Addrs: []netip.Addr{pod}}}}, plan); err != nil {
				t.Fatal(err)
			}
			left, err := conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool { return e.Zone == s.index.Zone })
			if err != nil {
				t.Fatal(err)
			}
			return left
		}
		follow("first", planWith(7, vip))
		for own, public := range map[uint16]uint16{40000: 40000, 40001: 50000} {
			e := conntrack.Entry{
				Original: conntrack.Tuple{Protocol: unix.IPPROTO_TCP, Src: pod, SrcPort: own, Dst: partner.Addr(), DstPort: 443},
				Reply:    conntrack.Tuple{Protocol: unix.IPPROTO_TCP, Src: partner.Addr(), SrcPort: 443, Dst: vip, DstPort: public},
				Zone:     s.index.Zone, Mark: snat.WithRoute(0x100, 7), Timeout: time.Hour, Status: conntrack.SeenReply, TCPState: conntrack.TCPEstablished,
			}
			if err := conntrack.Insert(e); err != nil {
				t.Fatal(err)
			}
		}
		if left := follow("first", cluster.Plan{}); len(left) > 0 || len(s.remapped) != 1 {
			t.Fatalf("%s: the deletion leaves %v, and remembers %v", c.name, left, s.remapped)
		}
		s.remapped[0].deleted = s.remapped[0].deleted.Add(-c.away)
		switch left := follow(c.uid, planWith(9, c.vip)); {
		case (len(left) > 0) != c.restored:
			t.Errorf("%s: the entries are %v", c.name, left)
		case c.restored && (left[0].Reply.DstPort != 50000 || left[0].Mark != snat.WithRoute(0x100, 9)):
			t.Errorf("%s: the entry is %+v", c.name, left[0])
		}
	}
}
