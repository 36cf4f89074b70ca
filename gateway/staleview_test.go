package gateway

import (
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

func TestAHolderIsStaleOnlyWhileEachStandbyWithTheSameOutageIs(t *testing.T) {
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, lag := range []int{-30, 0, 30} {
		var holder, standby staleView
		impaired := 0
		for second := range 400 {
			now := start.Add(time.Duration(second) * time.Second)
			for s, from := range map[*staleView]int{&holder: 100, &standby: 100 + lag} {
				var problems []cluster.Problem
				if from <= second && second < from+120 {
					problems = []cluster.Problem{{Harm: cluster.StaleView.OfAll()}}
				}
				s.observe(now, problems)
			}
			if holder.fault(now, true) == 0 {
				continue
			}
			if impaired++; standby.fault(now, false) == 0 {
				t.Fatalf("with a lag of %d s, the VIP moves after %d s", lag, second)
			}
		}
		if impaired != 120-35 {
			t.Errorf("the holder is impaired for %d s", impaired)
		}
	}
}
