package usage

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/host/status/conditions"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/snat"
)

// fillTable has the namespace batch hold entries of a conntrack table of 1,000, and reports whether the rules change.
func fillTable(t *tenants, entries int) bool {
	pod := netip.MustParseAddr("10.244.1.10")
	t.learn(cluster.Plan{Routes: make([]cluster.PlannedRoute, 1), Pods: []cluster.PlannedPod{
		{Addr: pod, Namespace: "batch", Name: "leaky", UID: "1", Routes: []int{0}}, {Addr: pod.Next(), Namespace: "shop", Name: "pay", Routes: []int{0}},
	}})
	return t.evaluate(snat.Config{}, snat.Usage{{Pod: pod}: entries}, snat.Conntrack{Count: entries, Max: 1000})
}

func TestOnlyTheHolderRecordsAnEventAndOnlyOnce(t *testing.T) {
	var events []conditions.Event
	role := election.Standby
	r := New(part.Env{
		States:  func() []election.Status { return []election.Status{{Role: role}} },
		Planned: func() (plan cluster.Plan, view cluster.Snapshot) { return plan, view }, Log: slog.New(slog.DiscardHandler),
	}, Config{FairShares: true, Tell: func(e []conditions.Event) { events = append(events, e...) }})
	fillTable(&r.tenants, 810)
	if r.reportRestrictions(); len(events) > 0 {
		t.Fatalf("a standby records %v", events)
	}
	role = election.Holder
	for _, entries := range []int{810, 820, 0, 830} {
		fillTable(&r.tenants, entries)
		r.reportRestrictions()
	}
	pod := conditions.Object{Kind: "Pod", Namespace: "batch", Name: "leaky", UID: "1"}
	if len(events) != 1 || events[0].Object != pod || !strings.Contains(events[0].Note, "810 of the 1000") {
		t.Errorf("the holder records %+v", events)
	}
}

func TestEarlyCountsAreFewAndBounded(t *testing.T) {
	const cost = 200 * time.Millisecond
	for _, c := range []struct {
		name           string
		fair           bool
		entries, grown int
		rested         time.Duration
		want           bool
	}{
		{"a calm table", true, 100, 10, 14 * time.Second, false},
		{"a leak", true, 100, 200, cost, true},
		{"a leak, just after a count", true, 100, 200, cost / 2, false},
		{"a rejected namespace", true, 900, 0, 4 * time.Second, true},
		{"a rejected namespace, too soon", true, 900, 0, 3 * time.Second, false},
		{"fair shares are off", false, 900, 200, 14 * time.Second, false},
	} {
		all := &tenants{fair: c.fair}
		fillTable(all, c.entries)
		if fillTable(all, c.entries+1) {
			t.Errorf("%s: one more connection changes the rules", c.name)
		}
		if got := all.countIsDue(cost, c.rested, c.grown); got != c.want {
			t.Errorf("%s: a count is due: %t", c.name, got)
		}
	}
}

func TestWhichKernelsReusePorts(t *testing.T) {
	for release, want := range map[string]bool{"5.15.0-91-generic": false, "6.1.0": false, "6.12.9+deb13": true, "7.0": true, "": false} {
		if reusesPorts(release) != want {
			t.Errorf("%q reuses ports: %t", release, !want)
		}
	}
}

func TestManyClosedConnectionsAreRecountedWithoutGrowth(t *testing.T) {
	vip, partner := netip.MustParseAddr("192.0.2.10"), netip.MustParsePrefix("203.0.113.5/32")
	all := &tenants{fair: true}
	fillTable(all, 0)
	all.plan.Routes[0] = cluster.PlannedRoute{VIPs: []netip.Addr{vip}, Destinations: []cluster.Destination{{CIDR: partner}}}
	closed := snat.Connection{Pod: all.plan.Pods[0].Addr, VIP: vip, To: snat.Destination{Addr: partner.Addr(), Port: 443, Protocol: 6}, Closed: true}
	for n, want := range map[int]bool{20000: false, 60000: true} {
		all.evaluate(snat.Config{}, snat.Usage{closed: n}, snat.Conntrack{ReusesPorts: true})
		if got := all.countIsDue(time.Millisecond, time.Second, 0); got != want {
			t.Errorf("with %d closed connections, a count is due: %t", n, got)
		}
		if all.countIsDue(time.Second, 2*time.Second, 0) {
			t.Errorf("with %d closed connections, the census does not rest", n)
		}
	}
}

func TestARouteIsReportedWhileItDrops(t *testing.T) {
	routes := []cluster.PlannedRoute{{ID: 1, RouteOptions: cluster.RouteOptions{Limits: cluster.Limits{Megabits: 8}}}, {ID: 2, RouteOptions: cluster.RouteOptions{Limits: cluster.Limits{Megabits: 8}}}}
	var e bandwidthDrops
	for _, step := range []struct {
		name                               string
		second, megabytes, problems, notes int
	}{
		{"drops before a restart", 5, 100, 0, 0},
		{"a few drops", 10, 101, 0, 1},
		{"a flood", 15, 111, 1, 0},
		{"between two readings", 16, 111, 1, 0},
		{"the flood has ended", 20, 111, 0, 0},
		{"the counter was reset", 25, 0, 0, 0},
	} {
		problems, notes := e.review(time.Duration(step.second)*time.Second, routes, func() map[string]netfilter.Counts {
			return map[string]netfilter.Counts{snat.ExcessCounter(1): {Bytes: uint64(step.megabytes) * 1e6}, snat.ExcessCounter(2): {}}
		})
		if len(problems) != step.problems || len(notes) != step.notes {
			t.Errorf("%s: the problems are %v, and the notes %v", step.name, problems, notes)
		}
	}
}
