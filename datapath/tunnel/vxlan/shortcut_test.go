package vxlan

import (
	"context"
	"fmt"
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

func TestPacketsWithoutAMarkSkipOurRulesAndNoOthers(t *testing.T) {
	for _, c := range []struct {
		ip         string
		local, vip netip.Addr
		partner    string
	}{
		{"ip", local, vipA, "203.0.113.5"},
		{"ip -6", localIPv6, netip.MustParseAddr("2001:db8:2::10"), "2001:db8:9::5"},
	} {
		t.Run(c.ip, func(t *testing.T) {
			host(t)
			cfg := tunnel.DefaultConfig()
			a := applier(t, cfg)
			var remotes []tunnel.Remote
			for v := c.vip; len(remotes) < 30; v = v.Next() {
				remotes = append(remotes, tunnel.Remote{VIP: v, Inside: v})
			}
			policyRoutes, err := cfg.PolicyRoutes(remotes)
			if err != nil {
				t.Fatal(err)
			}
			plan := cfg.AgentPlan(c.local, policyRoutes)
			takes := func(when string, mark uint32, table int) {
				t.Helper()
				if way, err := a.Lookup(netip.MustParseAddr(c.partner), mark); err != nil || way.Table != table {
					t.Fatalf("%s, mark %#x leads to table %d, want %d: %v", when, mark, way.Table, table, err)
				}
			}
			shell(t, fmt.Sprintf("for n in 7 8; do %s route add default dev eth0 table $n; done; %[1]s rule add pref 96 lookup 8", c.ip))
			apply(t, a, plan)
			if n := writes(a, func() { apply(t, a, plan) }); n != 0 {
				t.Errorf("the second Apply sent %d messages", n)
			}
			for _, w := range policyRoutes {
				takes("with the shortcut", w.Mark, w.Table)
			}

			for priority := 92; priority <= 95; priority++ {
				told, tell := context.WithCancel(t.Context())
				follower := (&watch{applier: a, mtus: mtus{}, reapply: tell, repair: func(string) {}}).follower()
				sock, err := follower.Open()
				if err != nil {
					t.Fatal(err)
				}
				theirs := fmt.Sprintf("pref %d lookup 7", priority)
				shell(t, c.ip+" rule add "+theirs)
				takes("before anybody knows of "+theirs, 0, 8)
				if err := follower.Follow(told, sock); err != nil {
					t.Fatal(err)
				}
				apply(t, a, plan)
				takes("beside "+theirs, 0, 7)
				shell(t, c.ip+" rule del "+theirs)
				apply(t, a, plan)
			}

			if err := a.Remove(t.Context(), plan); err != nil {
				t.Fatal(err)
			}
			if left, err := Rules(); err != nil || len(left) > 0 {
				t.Errorf("there is left %v: %v", left, err)
			}
		})
	}
}
