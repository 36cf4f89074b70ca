package hostcheck

import "testing"

func TestOnlyLastingDropsAreBlamedOnARule(t *testing.T) {
	var drops dropTrend
	for i, reading := range []struct {
		packets uint64
		lasts   bool
	}{{7, false}, {8, false}, {8, false}, {9, false}, {12, true}, {13, true}, {13, false}} {
		if got := drops.keepsGrowing(reading.packets); got != reading.lasts {
			t.Errorf("reading %d: %t", i+1, got)
		}
	}
}
