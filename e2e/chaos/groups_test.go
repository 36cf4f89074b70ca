package chaos

import (
	"slices"
	"testing"
)

// The area chaos runs these seeds.
func TestTheSeedsOfTheAreaHaveGroups(t *testing.T) {
	for seed, prefers := range map[uint64]bool{25: false, 26: true} {
		if day, err := DayOf(seed); err != nil || !day.Site.Groups || day.Site.Prefers != prefers {
			t.Errorf("seed %d is %s (%v): choose another in e2e/checks/areas.yaml", seed, day, err)
		}
	}
	drawn := map[*Trouble]bool{}
	for seed := range uint64(6) {
		for turn := range Story(seed, Plan{Seed: seed, Groups: true}.Site()) {
			if drawn[turn.Trouble] = true; turn.Number == turnsPerEpisode {
				break
			}
		}
	}
	for _, trouble := range groupTroubles {
		if !drawn[trouble] {
			t.Errorf("no story has %q", trouble.Name)
		}
	}
}

func TestOnlyTheVIPsOfAGroupThatIsDownMayFail(t *testing.T) {
	site, dead := Site{Groups: true}, &Trouble{takesVote: true}
	for _, c := range []struct {
		present troubles
		want    []bool // for each VIP; the second one is the pair's
	}{
		{troubles{1: dead, 5: dead}, []bool{true, true, true}},
		{troubles{5: dead, 6: dead}, []bool{true, false, true}},
		{troubles{1: typo, 2: typo, 3: typo}, []bool{false, true, false}},
		{troubles{1: dead, 2: dead, 5: dead}, []bool{false, false, false}},
	} {
		var got []bool
		for _, vip := range siteVIPs {
			got = append(got, c.present.mustCarry(site, vip))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("with %v, the VIPs must flow: %v, want %v", c.present, got, c.want)
		}
	}
}
