package agent

import (
	"net/netip"
	"testing"
)

func TestOnlyLastingDropsOfUnknownSourcesAreAProblem(t *testing.T) {
	// A round has drops (d), drops and a new pod (p), or nothing (.). The problem is reported at each !.
	for rounds, want := range map[string]string{
		"ddd......":  "..!!!!!!.",
		"d..d..d":    "......!",
		"dpdpppddp":  ".........",
		"dddp":       "..!.",
		"dd......dd": "..........",
	} {
		var s dropWatch
		var dropped uint64
		pod := netip.MustParseAddr("10.244.1.10")
		s.count(0, []netip.Addr{pod})
		got := ""
		for _, round := range rounds {
			if round != '.' {
				dropped++
			}
			if round == 'p' {
				pod = pod.Next()
			}
			s.count(dropped, []netip.Addr{pod})
			got += string(".!"[len(s.problems("n1"))])
		}
		if got != want {
			t.Errorf("%s is reported as %s, want %s", rounds, got, want)
		}
	}
}
