package apply

import (
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/hosttest"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/hostfirewall"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/snat"
)

// What was dropped before the program came, or long ago, is nobody's concern.
func TestOnlyWhatWasDroppedLatelyIsToldOf(t *testing.T) {
	var l loss
	now := time.Now()
	for i, step := range []struct {
		later time.Duration
		total uint64
		told  uint64
	}{
		{0, 40, 0},           // by an earlier run
		{time.Second, 43, 3}, //
		{time.Minute, 43, 3},
		{time.Minute, 45, 5},
		{lossReportedFor, 45, 5},
		{time.Second, 45, 0}, // quiet for long enough
		{time.Second, 46, 1},
		{time.Second, 0, 0}, // the table was made anew
		{time.Second, 2, 2},
	} {
		now = now.Add(step.later)
		l.record(step.total, 0, now)
		if got := l.dropCount - l.ignoredDrops; got != step.told {
			t.Errorf("step %d: %d packets are told of, want %d", i+1, got, step.told)
		}
	}
}

// A new pod's first packets are lost where its network gives it rules some moments late.
func TestWhatAnotherTryRepairsIsNoFault(t *testing.T) {
	var l loss
	now := time.Now()
	for i, step := range []struct {
		later time.Duration
		total uint64
		lasts bool
	}{
		{0, 0, false}, {time.Hour, 1, false}, {lossGrace / 2, 2, false}, {lossReportedFor, 2, false}, {lossReportedFor, 2, false}, {0, 3, false}, {lossGrace, 4, true}, {2 * lossReportedFor, 4, false},
	} {
		now = now.Add(step.later)
		if l.record(step.total, 0, now); l.persists() != step.lasts || l.dropsAll() != step.lasts {
			t.Errorf("step %d: it lasts: %v, and nothing gets through: %v, want %v", i+1, l.persists(), l.dropsAll(), step.lasts)
		}
	}
}

// What drops some may be a NetworkPolicy, which means it.
func TestAFirewallThatLetsNothingThrough(t *testing.T) {
	var l loss
	now := time.Now()
	for i, step := range []struct {
		total, passed uint64
		whole         bool
	}{
		{0, 5, false}, {1, 5, false}, {2, 5, true}, {3, 5, true}, {4, 6, false}, {5, 7, false}, {6, 7, false}, {7, 7, true}, {7, 8, false},
	} {
		now = now.Add(lossGrace)
		if l.record(step.total, step.passed, now); l.dropsAll() != step.whole {
			t.Errorf("step %d: nothing gets through: %v, want %v", i+1, l.dropsAll(), step.whole)
		}
	}
}

func TestAStrictReversePathFilterIsAProblemForIPv6(t *testing.T) {
	netns.Test(t)
	for _, c := range []struct {
		lookup   string
		family   inet.Family
		reported bool
	}{
		{"saddr . mark . iif", inet.IPv6, true},
		{"saddr . mark . iif", inet.IPv4, false},
		{"saddr . mark", inet.IPv6, false}, // IPv6_rpfilter=loose
	} {
		hosttest.Sh(t, "nft 'flush ruleset; table inet firewalld { chain filter_PREROUTING { type filter hook prerouting priority 10; meta nfproto ipv6 fib "+c.lookup+" oif missing drop; }; }'")
		w := newFirewall(hostfirewall.Accepts{}, nil, slog.New(slog.DiscardHandler))
		w.needs[c.family] = needs{accepts: true}
		got := w.problems()
		if (len(got) > 0) != c.reported {
			t.Errorf("fib %s, %s: the problems are %v", c.lookup, c.family, got)
		}
		for _, p := range got {
			if !strings.Contains(p.Message, "chain filter_PREROUTING") || !strings.Contains(p.Message, "IPv6_rpfilter=loose") {
				t.Errorf("the problem is %s", p)
			}
		}
	}
}

func TestOnlyDropsOfAGatewaysOwnTrafficImpairIt(t *testing.T) {
	netns.Test(t)
	hosttest.Sh(t, "nft 'table inet theirs { chain forward { type filter hook forward priority 0; tcp dport 25 drop; }; }'")
	w := newFirewall(hostfirewall.Accepts{}, nil, slog.New(slog.DiscardHandler))
	dropAll := func(of int) {
		for i := range 4 {
			w.losses[inet.IPv4].kind[of].record(uint64(i), 0, time.Now().Add(time.Duration(i)*lossGrace))
		}
	}
	dropAll(forwarded)
	if problems, notes := w.problems(), w.notes(); len(problems) != 0 || len(notes) != 1 {
		t.Errorf("a denied pod causes the problems %v, and the notes %v", problems, notes)
	}
	dropAll(inZone)
	if problems := w.problems(); len(problems) != 1 || problems[0].Harm.Fault == 0 {
		t.Errorf("drops in the gateway's zone cause the problems %v", problems)
	}
}

func TestDropsAreForgottenWithTheirRule(t *testing.T) {
	for program, to := range map[string]string{"iptables-nft": "127.0.0.1", "ip6tables-nft": "::1", "iptables-legacy": "127.0.0.1"} {
		t.Run(program, func(t *testing.T) {
			netns.Test(t)
			const rule = " theirs -p udp --dport 4793 -j DROP"
			hosttest.Sh(t, strings.ReplaceAll("ip link set lo up; X -N theirs; X -A INPUT -j theirs; X -A INPUT -p tcp --dport 25 -j DROP; X -A"+rule, "X", program))
			log := slog.New(slog.DiscardHandler)
			applier, err := nft.New(log)
			if err != nil {
				t.Fatal(err)
			}
			w := newFirewall(hostfirewall.Accepts{Table: "sally_node", Tunnel: tunnel.DefaultConfig()}, applier, log)
			family := inet.FamilyOf(netip.MustParseAddr(to))
			if err := applier.Apply(t.Context(), hostfirewall.Counting(w.accepts.Tunnel, family)); err != nil {
				t.Fatal(err)
			}
			after := func(script string, want int) {
				t.Helper()
				hosttest.Sh(t, script)
				l := &w.losses[family].kind[received]
				for _, at := range []*time.Time{&l.firstDropAt, &l.lastDropAt, &l.lastPassAt, &l.blockedSince} {
					*at = at.Add(-lossGrace)
				}
				w.count(t.Context())
				outages := w.outages(nil)
				if problems := w.problems(); len(problems) != want || len(outages) != want || (want > 0 && outages[0].Harm != cluster.Firewall.OfFamily(family)) {
					t.Fatalf("after %s, the problems are %v, and the outages %v", script, problems, outages)
				}
			}
			send := "bash -c 'echo >/dev/udp/" + to + "/%d'"
			after("true", 0)
			after(fmt.Sprintf(send, 4793), 0)
			after(fmt.Sprintf(send, 4793), 1)
			after(fmt.Sprintf(send, 53), 1) // this changes only the rules' counters
			after(program+" -D"+rule+"; "+program+" -A"+rule, 1)
			after(program+" -D"+rule, 0)
		})
	}
}

func TestIntendedDropsAreNoOutage(t *testing.T) {
	for name, c := range map[string]struct {
		of      int
		counter string // of the gateway's table, which counts the packets too
		drops   string // a letter for each second
		outage  bool
	}{
		"a port scan":             {received, "", ".x....x", false},
		"a node's tunnel packets": {received, snat.Arrived, ".x....x", true},
		"long ago":                {received, snat.Arrived, ".x....x" + strings.Repeat(".", 31), false},
		"one denied connection":   {inZone, snat.RouteCounter(1), ".xxxxxx.x...x", false},
		"all connections":         {inZone, snat.RouteCounter(1), ".xxxxxxxxxx", true},
		"all requests":            {fromPods, snat.RouteCounter(1), ".xxxxxxxxxx", true},
	} {
		w := newFirewall(hostfirewall.Accepts{Table: snat.TableName}, nil, slog.New(slog.DiscardHandler))
		l := w.losses[inet.IPv4]
		l.counts = map[string]netfilter.Counts{c.counter: {Packets: 1}}
		for i := range c.drops {
			l.kind[c.of].record(uint64(strings.Count(c.drops[:i+1], "x")), 0, time.Now().Add(time.Duration(i+1-len(c.drops))*time.Second))
		}
		if got := w.outages([]cluster.PlannedRoute{{ID: 1}}); (len(got) > 0 && !got[0].Stale) != c.outage {
			t.Errorf("%s: the outages are %+v", name, got)
		}
	}
}
