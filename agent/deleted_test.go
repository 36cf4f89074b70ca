package agent

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/flows/conntrack"
)

func TestWhichConnectionsEndWithARoute(t *testing.T) {
	pod := netip.MustParseAddr("10.244.1.10")
	vip := netip.MustParseAddr("192.0.2.10")
	// A view is "routes/the pod's routes". All routes are alike, but v has another VIP, and d another destination.
	// V and D are the route a after these edits. The views follow each other at once, and a dot lets the grace pass.
	planOf := func(view string) cluster.Plan {
		routes, selected, _ := strings.Cut(view, "/")
		plan := cluster.Plan{Pods: []cluster.PlannedPod{{Addr: pod}}}
		for i, name := range routes {
			r := cluster.PlannedRoute{Name: string(name), VIPs: []netip.Addr{vip}, Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}}}
			switch name {
			case 'v', 'V':
				r.VIPs[0] = vip.Next()
			case 'd', 'D':
				r.Destinations[0].CIDR = netip.MustParsePrefix("198.51.100.0/24")
			}
			if name == 'V' || name == 'D' {
				r.Name = "a"
			}
			plan.Routes = append(plan.Routes, r)
			if strings.ContainsRune(selected, name) {
				plan.Pods[0].Routes = append(plan.Pods[0].Routes, i)
			}
		}
		return plan
	}
	ending := []string{"ab/a b/ .", "ab/a ab/ b/ .", "av/av v/v .", "ad/ad d/d .", "ab/a Vb/V b/ .", "ab/a Db/D b/ ."}
	prompted := []string{"ab/ab b/b .", "a/a b/b .", "ab/a b/ ab/a .", "ab/a b/ b/b .", "ab/ab Db/Db D/D ."}
	lasting := []string{"ab/a a/a .", "ab/a ab/ .", "ab/a ab/ a/ .", "av/av a/a .", "ad/ad a/a .", "ab/a b/ . .", "ab/a b/", "ab/a b/ ab/a . ."}
	original := conntrack.Tuple{Src: pod, Dst: netip.MustParseAddr("203.0.113.5"), Protocol: 6}
	for _, views := range slices.Concat(ending, prompted, lasting) {
		var d deletedRoutes
		var plan cluster.Plan
		now := time.Now()
		for view := range strings.FieldsSeq(views) {
			if view == "." {
				now = now.Add(deletionGrace)
			} else {
				plan = planOf(view)
			}
			d.swept()
			d.follow(plan, now)
		}
		got := d.fateOf(&conntrack.Entry{Original: original, Reply: original.Inverse()}, vip)
		if prompts := d.due() && got == adopted; prompts != slices.Contains(prompted, views) {
			t.Errorf("%s: the connection is prompted: %t", views, prompts)
		}
		if ends := d.due() && got == orphaned; ends != slices.Contains(ending, views) {
			t.Errorf("%s: the connection ends: %t", views, ends)
		}
	}
}
