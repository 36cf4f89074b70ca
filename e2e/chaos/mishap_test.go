package chaos

import (
	"fmt"
	"testing"
)

// The area chaos runs the seeds 0 to 49.
func TestTheFirstFiftyMishapsHaveEveryFlawInBothFamilies(t *testing.T) {
	drawn := map[string]bool{}
	for seed := range uint64(50) {
		m := MishapOf(seed)
		if again := MishapOf(seed); m != again {
			t.Fatalf("seed %d is first %s, then %s", seed, m, again)
		}
		drawn[fmt.Sprint(m.Flaw.Name, m.Family)] = true
	}
	for _, f := range Flaws {
		if !drawn[fmt.Sprint(f.Name, 6)] || (!f.onlyIPv6 && !drawn[fmt.Sprint(f.Name, 4)]) {
			t.Errorf("the flaw %q lacks a family", f.Name)
		}
	}
}

func TestTheSeedOfCIIsWhatItsCommentSays(t *testing.T) {
	if m := MishapOf(0); m.Flaw.Name != "a gateway's address as a VIP" || m.Spare || !m.DualPods || m.DualNodes {
		t.Errorf("seed 0 is %s: choose another in .ci/run", m)
	}
}
