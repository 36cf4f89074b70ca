package agent

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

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
			var f formerVIPs
			for _, view := range strings.Split(c.views, ">") {
				var plan cluster.Plan
				for _, r := range strings.Fields(view) {
					name, vip, _ := strings.Cut(r, "=")
					addr := netip.MustParseAddr("192.0.2." + vip)
					plan.Routes, plan.VIPs = append(plan.Routes, cluster.PlannedRoute{Name: name, VIPs: []netip.Addr{addr}}), append(plan.VIPs, addr)
				}
				f.follow(plan)
			}
			var got []string
			for _, vip := range slices.SortedFunc(maps.Keys(f.had), netip.Addr.Compare) {
				got = append(got, fmt.Sprint(vip.As4()[3]))
			}
			if s := strings.Join(got, " "); s != c.want {
				t.Errorf("former VIPs %q, want %q", s, c.want)
			}
		})
	}
}
