package sweep

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/netns"
)

func TestAVIPOfThePreviousAgentKeepsItsWay(t *testing.T) {
	f := NewFormerVIPs(cluster.Plan{}, []netip.Addr{oldVIP})
	if f.recordPlan(cluster.Plan{}); f.formerRoutes[oldVIP] == nil {
		t.Error("the VIP is forgotten before its connections are counted")
	}
}

// TestFormerVIPs goes through views, each given as ROUTE=VIP.
func TestFormerVIPs(t *testing.T) {
	for _, c := range []struct{ name, views, want string }{
		{"a route gets another VIP", "a=1 > a=2", "1"},
		{"and one more", "a=1 > a=2 > a=3", "1 2"},
		{"and its first one again", "a=1 > a=2 > a=1", "2"},
		{"another route still has it", "a=1 b=1 > a=2 b=1", ""},
		{"the route is gone", "a=1 > b=2", ""},
		{"the route is gone later", "a=1 > a=2 > b=2", ""},
		{"one of two is gone", "a=1 b=1 > a=2 b=2 > a=2", "1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var f FormerVIPs
			for _, view := range strings.Split(c.views, ">") {
				var plan cluster.Plan
				for _, r := range strings.Fields(view) {
					name, vip, _ := strings.Cut(r, "=")
					addr := netip.MustParseAddr("192.0.2." + vip)
					plan.Routes, plan.VIPs = append(plan.Routes, cluster.PlannedRoute{Name: name, VIPs: []netip.Addr{addr}}), append(plan.VIPs, addr)
				}
				f.recordPlan(plan)
			}
			var got []string
			for _, vip := range slices.SortedFunc(maps.Keys(f.formerRoutes), netip.Addr.Compare) {
				got = append(got, fmt.Sprint(vip.As4()[3]))
			}
			if s := strings.Join(got, " "); s != c.want {
				t.Errorf("former VIPs %q, want %q", s, c.want)
			}
		})
	}
}

func TestAFormerVIPOutlastsItsWitness(t *testing.T) {
	netns.Test(t)
	marks := testedMarks
	marks.Given = map[netip.Addr]int{oldVIP: 1}
	open(t, 1, marks.Value(1), established)
	open(t, 2, marks.Value(1), established)
	var f FormerVIPs
	f.add(oldVIP, "a")
	for i, want := range []int{1, 1, 0} {
		must(t, f.prune(marks, f.prunedAt.Add(pruneEvery)))
		if len(f.formerRoutes) != want {
			t.Fatalf("with %d connections there are %d former VIPs", 2-i, len(f.formerRoutes))
		}
		if want > 0 {
			must(t, conntrack.Delete(f.longestLived[marks.Value(1)]))
		}
	}
}
