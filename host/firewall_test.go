package host

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/internal/netns"
	"github.com/sallyport/sallyport/netfilter/hostfirewall"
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
		if got := l.total - l.baseline; got != step.told {
			t.Errorf("step %d: %d packets are told of, want %d", i+1, got, step.told)
		}
	}
}

// A new pod's first packets are lost where its network gives it rules some moments late.
func TestWhatAnotherTryMendsIsNoFault(t *testing.T) {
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
		if l.record(step.total, 0, now); l.lasts() != step.lasts || l.whole() != step.lasts {
			t.Errorf("step %d: it lasts: %v, and nothing gets through: %v, want %v", i+1, l.lasts(), l.whole(), step.lasts)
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
		if l.record(step.total, step.passed, now); l.whole() != step.whole {
			t.Errorf("step %d: nothing gets through: %v, want %v", i+1, l.whole(), step.whole)
		}
	}
}

func TestAStrictReversePathFilterIsAProblemForIPv6(t *testing.T) {
	netns.Test(t)
	for _, c := range []struct {
		lookup         string
		ipv6, reported bool
	}{
		{"saddr . mark . iif", true, true},
		{"saddr . mark . iif", false, false},
		{"saddr . mark", true, false}, // IPv6_rpfilter=loose
	} {
		sh(t, "nft 'flush ruleset; table inet firewalld { chain filter_PREROUTING { type filter hook prerouting priority 10; meta nfproto ipv6 fib "+c.lookup+" oif missing drop; }; }'")
		w := newFirewall(hostfirewall.Accepts{}, nil, slog.New(slog.DiscardHandler))
		w.needed[c.ipv6] = true
		got := w.problems()
		if (len(got) > 0) != c.reported {
			t.Errorf("fib %s, IPv6 %t: the problems are %v", c.lookup, c.ipv6, got)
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
	sh(t, "nft 'table inet theirs { chain forward { type filter hook forward priority 0; tcp dport 25 drop; }; }'")
	w := newFirewall(hostfirewall.Accepts{}, nil, slog.New(slog.DiscardHandler))
	dropAll := func(of int) {
		for i := range 4 {
			w.losses[of].record(uint64(i), 0, time.Now().Add(time.Duration(i)*lossGrace))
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
