package vxlan

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/inet"
)

// TestWhatOthersTakeAwayIsTold and put back by the next Apply; what we change is not told.
func TestWhatOthersTakeAwayIsTold(t *testing.T) {
	for _, s := range bothStacks {
		t.Run(s.name, func(t *testing.T) { takenAwayIsTold(t, s) })
	}
}

func takenAwayIsTold(t *testing.T, s *stack) {
	if os.Geteuid() != 0 {
		t.Skip("needs root for network namespaces")
	}
	ns, err := netns.New(fmt.Sprintf("vxl%d", os.Getpid()))
	if err != nil {
		t.Fatal(err)
	}
	defer ns.Close()
	ip := func(line string) string {
		t.Helper()
		out, err := ns.Run("ip", strings.Fields(line)...)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	ip("link add eth0 type veth peer name peer0")
	ip("addr add " + local.String() + "/24 dev eth0")
	ip("addr add " + ipv6.one.String() + "/64 dev eth0 nodad")
	ip("link set eth0 up")
	cfg := tunnel.DefaultConfig()
	four, plan := up(t, cfg, vipA), up(t, cfg, vipA)
	family := ""
	if s == ipv6 {
		family, plan = "-6 ", upIPv6(t, cfg)
	}
	var a *Applier
	var moved atomic.Bool
	apply := func() {
		t.Helper()
		if err := ns.Do(func() error {
			return errors.Join(a.Apply(context.Background(), four), a.Apply(context.Background(), plan))
		}); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	told, ended := make(chan string, 100), make(chan error, 1)
	if err := ns.Do(func() (err error) {
		if a, err = New(cfg, slog.New(slog.DiscardHandler)); err != nil {
			return err
		}
		f := (&watch{applier: a, mtus: mtus{}, reapply: func() { moved.Store(true) }, repair: func(what string) { told <- what }}).follower()
		sock, err := f.Open()
		if err != nil {
			return err
		}
		go func() { ended <- f.Follow(ctx, sock) }()
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	apply()
	rule, route := plan.Rules[0], plan.Routes[0]
	for _, c := range []struct{ line, want string }{
		{fmt.Sprintf("%srule del pref %d", family, rule.Priority), ruleString(rule)},
		{fmt.Sprintf("%sroute del default table %d", family, route.Table), fmt.Sprintf("route %s in table", route.Dst)},
		{fmt.Sprintf("%sroute flush table %d", family, route.Table), "in table"},
		{"addr del 127.83.0.3/32 dev sally0", "address of interface sally0"},
		{"link set sally0 mtu 1300", "interface sally0"},
		{"link set sally0 down", "interface sally0"},
		{"link del sally0", "interface sally0"},
	} {
		ip(family + "rule add pref 5 lookup 77 proto 3")
		ip(family + "rule del pref 5")
		if len(told) > 0 {
			t.Fatalf("before %s told of %s without need", c.line, await.From(t, told))
		}
		ip(c.line)
		if what := await.From(t, told); !strings.Contains(what, c.want) {
			t.Errorf("after %s told of %q, want %q", c.line, what, c.want)
		}
		apply()
		if pending, err := a.Pending(plan, vipA); err != nil || len(pending.Device)+len(pending.Rules)+len(pending.Routes) > 0 {
			t.Errorf("after %s pending %v, %v", c.line, pending, err)
		}
		for len(told) > 0 { // one command takes away several things
			await.From(t, told)
		}
	}
	// A plan that needs no tunnel.
	direct := tunnel.OneTable(plan.Family, cfg.ProhibitTable())
	direct.Rules = []tunnel.Rule{{Family: plan.Family, Table: direct.FirstTable, Priority: 200}}
	direct.Routes = []tunnel.Route{{Table: direct.FirstTable, Dst: netip.PrefixFrom(s.one, 0).Masked(), Type: tunnel.Unicast, Device: "eth1"}}
	ip("link add eth1 up type veth peer name peer1")
	ip("link set peer1 up")
	if err := a.ApplyRoutes(ctx, direct); err != nil {
		t.Fatal(err)
	}
	lacking := func() int {
		pending, err := a.Pending(plan, vipA)
		if err != nil {
			t.Fatal(err)
		}
		return len(pending.Rules) + len(pending.Routes)
	}
	for _, lines := range [][]string{
		{family + "rule del pref 200"}, {fmt.Sprintf("%sroute flush table %d", family, direct.FirstTable)}, {"link set eth1 down", "link set eth1 up"},
	} {
		moved.Store(false)
		for _, line := range lines {
			ip(line)
		}
		if lacking() != 1 {
			t.Errorf("after %s, %d objects are pending", lines, lacking())
		}
		await.True(t, "an event leads to the repair after "+lines[0], func() bool {
			reported := moved.Load() || len(told) > 0
			return reported && a.Repair(ctx, inet.IPv4) == nil && a.Repair(ctx, inet.IPv6) == nil && lacking() == 0
		})
		for len(told) > 0 {
			await.From(t, told)
		}
	}
	cancel()
	if err := await.From(t, ended); err != nil {
		t.Error(err)
	}
}
