package reconcile

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyAConditionWithoutABreakLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var missing atomic.Bool
		changes := make(chan struct{})
		go func() {
			for i := range 21 { // the last change is after 180 s
				time.Sleep(time.Duration(min(i, 1)) * 9 * time.Second)
				missing.Store(i%2 == 0)
				changes <- struct{}{}
			}
		}()
		began := time.Now()
		what := AwaitPersistent(t.Context(), changes, quiet(), func() (Condition, error) {
			if missing.Load() {
				return Condition{What: "missing", MinDuration: 10 * time.Second}, nil
			}
			return Condition{}, nil
		})
		if took := time.Since(began).Round(time.Second); what != "missing" || took != 190*time.Second {
			t.Errorf("returned %q after %v, want missing after 3m10s", what, took)
		}
	})
}
