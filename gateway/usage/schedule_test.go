package usage

import (
	"testing"
	"time"

	"github.com/sallyport/sallyport/snat"
)

func TestOnlyACalmCensusRestsLonger(t *testing.T) {
	roomy := countResult{shareRoom: 1e6, limitRoom: 1e6}
	for what, c := range map[string]struct {
		countResult
		cost  time.Duration
		begun int
		want  time.Duration
	}{
		"foreign entries":        {roomy, 80 * time.Millisecond, 100, 24 * time.Second},
		"own entries":            {roomy, time.Second, 100, time.Minute},
		"ports may get crowded":  {roomy, time.Second, 5000, 0},
		"a share may be reached": {countResult{shareRoom: 100, limitRoom: 1e6}, time.Second, 100, 0},
		"a limit may be reached": {countResult{shareRoom: 1e6, limitRoom: 100}, time.Second, 100, 0},
		"a rate limit is idle":   {countResult{restrictions: []snat.Restriction{{PerSecond: 10}}}, time.Second, 0, time.Minute},
		"a rate limit is in use": {countResult{shareRoom: 1e6, limitRoom: 1e6, restrictions: []snat.Restriction{{PerSecond: 10}}}, time.Second, 1, 0},
		"a restriction may end":  {countResult{shareRoom: 1e6, limitRoom: 1e6, restrictions: make([]snat.Restriction, 1)}, time.Second, 0, 0},
	} {
		if got := c.countDelay(c.cost, c.begun); got != c.want {
			t.Errorf("%s: the census may rest for %s, want %s", what, got, c.want)
		}
	}
}
