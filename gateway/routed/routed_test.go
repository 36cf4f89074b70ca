package routed

import (
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election/gossip"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/relay"
	"github.com/sallyport/sallyport/vip/segment"
)

func TestADetourLastsWhilePacketsKeepBeingRelayedToTheHolder(t *testing.T) {
	var d detour
	start := time.Now()
	for _, step := range []struct {
		second, received int
		holds            bool
		lasted           int
	}{
		{0, 0, true, 0}, {1, 5, true, 0}, {11, 6, true, 10}, {21, 6, true, 10}, {25, 7, true, 24},
		{41, 7, true, 0}, // the route has moved
		{42, 8, true, 0}, {50, 9, true, 8},
		{51, 10, false, 0},
	} {
		d.record(relay.Counts{Received: uint64(step.received)}, step.holds, start.Add(time.Duration(step.second)*time.Second))
		if got := d.lasted(); got != time.Duration(step.lasted)*time.Second {
			t.Errorf("at %d s the detour has lasted %v, want %d s", step.second, got, step.lasted)
		}
	}
}

func TestADetourIsNoProblemIfNothingMovesTheRoute(t *testing.T) {
	for name, c := range map[string]struct {
		cfg             Config
		cloud           bool
		problems, notes int
	}{
		"BGP":           {problems: 1},
		"load balancer": {cfg: Config{HealthPort: 80}, cloud: true, problems: 1},
		"mover":         {cfg: Config{SendsCopies: true}, cloud: true},
		"static route":  {cloud: true, notes: 1},
	} {
		var s status.Status
		c.cfg.describeDetour(&s, vip.VIP{Routed: true, Cloud: c.cloud})
		if len(s.Problems) != c.problems || len(s.Notes) != c.notes {
			t.Errorf("%s: problems %v, notes %v", name, s.Problems, s.Notes)
		}
	}
}

func TestMembersOutlastARestartAndAreReportedWhenSilent(t *testing.T) {
	self, b, c := netip.MustParseAddr("10.0.1.2"), netip.MustParseAddr("10.0.2.2"), netip.MustParseAddr("10.0.3.2")
	var listed []gossip.Member
	now := time.Now()
	m := newMembers(Config{NodeIP: self, Members: func() []gossip.Member { return listed }}, segment.Members{Gateways: []netip.Addr{b, c}}, now)
	after := func(d time.Duration, alive, heard bool, gateways []netip.Addr, silent ...string) {
		t.Helper()
		now = now.Add(d)
		listed = []gossip.Member{{Name: "a", Addr: netip.AddrPortFrom(self, 1)}, {Name: "b", Addr: netip.AddrPortFrom(b, 1), Alive: alive, LastHeard: now}}
		got, _ := m.refresh(cluster.Snapshot{}, false, now)
		if heard {
			m.recordHeard([]net.HardwareAddr{segment.MACOf(b)}, now)
		}
		if !slices.Equal(got.Gateways, gateways) || !slices.Equal(m.silent(now), silent) {
			t.Errorf("gateways %v, silent %q; want %v, %q", got.Gateways, m.silent(now), gateways, silent)
		}
	}
	after(time.Second, true, true, []netip.Addr{b, c}) // gossip has not found c yet, but packets of c may be passing
	after(2*silentAfter, true, false, []netip.Addr{b, c}, "b at 10.0.2.2")
	after(time.Second, false, false, []netip.Addr{b, c}) // a dead gateway is no fault of the segment
	after(rememberFor, true, true, []netip.Addr{b})
}

func TestCloudMembersFollowTheViewAndGossip(t *testing.T) {
	self, b, c := netip.MustParseAddr("10.0.1.2"), netip.MustParseAddr("10.0.2.2"), netip.MustParseAddr("10.0.3.2")
	var listed []gossip.Member
	var snap cluster.Snapshot
	cfg := Config{NodeIP: self, VIPs: []vip.VIP{{Cloud: true}}, Members: func() []gossip.Member { return listed }}
	m := newMembers(cfg, segment.Members{Nodes: []netip.Addr{c}}, time.Now())
	has := func(viewed bool, want ...netip.Addr) {
		t.Helper()
		if got, macs := m.refresh(snap, viewed, time.Now()); !slices.Equal(slices.Concat(got.Gateways, got.Nodes), want) || len(macs) != len(want) {
			t.Errorf("got %v with the MACs %v, want %v", got, macs, want)
		}
	}
	has(false, c)
	has(true)
	snap.Nodes = []cluster.Node{{Name: "c", Addrs: []netip.Addr{c}}}
	has(true, c)
	listed = []gossip.Member{{Name: "b", Addr: netip.AddrPortFrom(b, 1)}}
	has(true, b, c)
}
