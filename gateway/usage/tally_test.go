package usage

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/gateway/part"
	nf "github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/snat"
)

func TestALargeIdleTableIsNotDumpedAgain(t *testing.T) {
	netns.Test(t)
	const zone, route = 51, 7
	vip, inserted := netip.MustParseAddr("192.0.2.10"), 0
	table, err := conntrack.NewWriter()
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()
	insert := func(count int, timeout time.Duration) {
		t.Helper()
		entries := make([]conntrack.Entry, count)
		for i := range entries {
			inserted++
			o := conntrack.Tuple{Src: netip.MustParseAddr("10.244.1.10"), Dst: netip.MustParseAddr("203.0.113.5"), Protocol: unix.IPPROTO_UDP}
			o = o.WithPorts(uint16(1024+inserted), 443)
			entries[i] = conntrack.Entry{Original: o, Reply: o.Inverse(), Zone: zone, Mark: route<<16 | 0x100, Timeout: timeout}
			entries[i].Reply.Dst = vip
		}
		if err := table.Add(entries); err != nil {
			t.Fatal(err)
		}
	}
	var packets, changes uint64
	env := part.Env{SNAT: snat.Config{Zone: zone}, Reapply: func() {}, Log: slog.New(slog.DiscardHandler)}
	env.Planned = func() (cluster.Plan, cluster.Snapshot) {
		return cluster.Plan{Routes: []cluster.PlannedRoute{{ID: route}}}, cluster.Snapshot{}
	}
	c := New(env, Config{
		OnPartnersInUse: func(map[netip.Addr]bool) {}, Changes: func() uint64 { return changes },
		Counters: func(context.Context) (map[string]nf.Counts, error) {
			return map[string]nf.Counts{snat.RouteCounter(route): {Packets: packets}}, nil
		},
	})
	now := time.Duration(0)
	// Each count follows one entry that no counter shows, so only a dump finds all entries.
	expect := func(when string, wantDump bool) {
		t.Helper()
		insert(1, time.Hour)
		now += time.Minute
		if err := c.count(t.Context(), now); err != nil {
			t.Fatal(err)
		}
		if got := c.connections[vip]; (got == inserted) != wantDump || got < inserted-2 || c.nextRefresh <= now {
			t.Errorf("%s, the count is %d of %d, and the next refresh is in %s", when, got, inserted, c.nextRefresh-now)
		}
	}
	expect("at first", true)
	expect("in a small table", true)
	insert(largeTable, time.Hour)
	expect("in a large table", true)
	expect("without a packet", false)
	expect("still without a packet", false)
	packets++
	expect("after a packet", true)
	changes++
	expect("after a replicated change", true)
	insert(maxQuietConnections, time.Hour)
	expect("after other software's entries", true)
	packets++
	insert(1, time.Minute)
	expect("after a short flow", true)
	expect("until that has expired", true)
}
