package reconcile

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func quiet() *slog.Logger { return slog.New(slog.NewTextHandler(io.Discard, nil)) }

// start runs a loop in the bubble and returns the times of its runs since the start.
func start(t *testing.T, do func(run int) error) (*Loop, *[]time.Duration) {
	var runs []time.Duration
	begin := time.Now()
	l := New("test", quiet(), nil)
	l.Do = func(context.Context) error {
		runs = append(runs, time.Since(begin))
		return do(len(runs))
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- l.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run returned %v at the end of its context", err)
		}
	})
	return l, &runs
}

func TestManyKicksAreOneRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, runs := start(t, func(int) error { return nil })
		for range 100 {
			l.Kick()
			time.Sleep(10 * time.Microsecond)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if len(*runs) != 1 {
			t.Fatalf("100 kicks within the settling time made %d runs, want 1", len(*runs))
		}
	})
}

func TestNothingRunsUnasked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, runs := start(t, func(int) error { return nil })
		time.Sleep(time.Hour)
		synctest.Wait()
		if len(*runs) != 0 {
			t.Fatalf("%d runs before the first kick: there was no view to apply yet", len(*runs))
		}
	})
}

func TestResync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, runs := start(t, func(int) error { return nil })
		l.Kick()
		time.Sleep(95 * time.Second)
		synctest.Wait()
		if len(*runs) != 4 {
			t.Fatalf("%d runs in 95 s, want the first and 3 resyncs", len(*runs))
		}
	})
}

func TestFailureIsRetriedWithBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, runs := start(t, func(run int) error {
			if run < 4 {
				return errors.New("no")
			}
			return nil
		})
		l.Kick()
		time.Sleep(10 * time.Second)
		synctest.Wait()
		want := []time.Duration{2, 202, 602, 1402}
		if len(*runs) != len(want) {
			t.Fatalf("runs at %v, want 4", *runs)
		}
		for i, w := range want {
			if (*runs)[i] != w*time.Millisecond {
				t.Fatalf("runs at %v, want %v ms", *runs, want)
			}
		}
	})
}

// TestRepairsAreAtOnceUntilTheyAreAFight has another program undo each run.
func TestRepairsAreAtOnceUntilTheyAreAFight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var peace atomic.Bool
		var l *Loop
		l, runs := start(t, func(int) error {
			if !peace.Load() {
				go l.Repair("ip rule 95")
			}
			return nil
		})
		l.Repair("ip rule 95")
		time.Sleep(50 * time.Millisecond)
		synctest.Wait()
		if len(*runs) != immediateRepairs || l.ContestedObject() != "" {
			t.Fatalf("%d runs at once, want %d; %q is named already", len(*runs), immediateRepairs, l.ContestedObject())
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if most := immediateRepairs + 6 + int(time.Minute/maxRepairDelay); len(*runs) > most || l.ContestedObject() != "ip rule 95" {
			t.Errorf("%d runs in the first minute, want %d at the most; %q is named", len(*runs), most, l.ContestedObject())
		}
		peace.Store(true)
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		before := len(*runs)
		if l.ContestedObject() != "" {
			t.Errorf("%q is still named", l.ContestedObject())
		}
		l.Repair("ip rule 95")
		time.Sleep(100 * time.Millisecond)
		synctest.Wait()
		if len(*runs) != before+1 {
			t.Errorf("%d runs after the fight, want one at once", len(*runs)-before)
		}
	})
}

func TestOnlyARunWithoutProgressIsStuck(t *testing.T) {
	for name, c := range map[string]struct {
		do    func(context.Context) error
		stuck bool
	}{
		"succeeds": {do: func(context.Context) error { return nil }},
		"fails":    {do: func(context.Context) error { return errors.New("no") }},
		"times out": {do: func(context.Context) error {
			time.Sleep(StuckAfter - time.Second)
			return context.DeadlineExceeded
		}},
		"has many slow steps": {do: func(ctx context.Context) error {
			for ctx.Err() == nil {
				time.Sleep(StuckAfter - time.Second)
				Progress(ctx)
			}
			return nil
		}},
		"hangs": {stuck: true, do: func(ctx context.Context) error {
			<-ctx.Done()
			return nil
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := New("test", quiet(), c.do)
				l.Resync = 2 * StuckAfter
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				var watch sync.WaitGroup
				watch.Go(func() {
					began := time.Now()
					for wait := time.Second / 2; Pause(ctx, wait); wait = time.Second { // no check falls on the limit itself
						want := c.stuck && time.Since(began) > StuckAfter
						if err := l.Stuck(); (err != nil) != want && ctx.Err() == nil && time.Since(began) < time.Hour {
							t.Errorf("after %v: %v, want stuck: %t", time.Since(began), err, want)
							cancel()
						}
					}
				})
				_ = l.RunNow(ctx)
				watch.Wait()
				if err := l.Stuck(); err != nil {
					t.Errorf("after the run has ended: %v", err)
				}
			})
		})
	}
}

func TestARecoveryResetsErrorAndBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l *Loop
		l, runs := start(t, func(run int) error {
			if run == 5 {
				if l.Recovered(); l.Err() != nil {
					t.Errorf("the error is still %v", l.Err())
				}
			}
			return errors.New("no")
		})
		l.Debounce = 0
		l.Retry = time.Second
		l.MaxRetry = 4 * time.Second
		l.Kick()
		time.Sleep(15 * time.Second)
		synctest.Wait()
		if got, want := fmt.Sprint(*runs), "[0s 1s 3s 7s 11s 12s 14s]"; got != want || l.Err() == nil {
			t.Errorf("runs at %s with the error %v, want %s with an error", got, l.Err(), want)
		}
	})
}

func TestTheSameErrorIsLoggedTwiceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		l, _ := start(t, func(run int) error { return fmt.Errorf("cause %d", min(run, 2)) })
		l.Log = slog.New(slog.NewTextHandler(&log, nil))
		l.MaxRetry = time.Second
		l.Kick()
		time.Sleep(50 * time.Second)
		synctest.Wait()
		if strings.Count(log.String(), "cause 1") != 1 || strings.Count(log.String(), "cause 2") != 2 {
			t.Errorf("want the first error once and the second twice:\n%s", &log)
		}
	})
}

func TestConstantKicksTakeLittleOfTheTimeOfAPacedLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const run = 10 * time.Millisecond
		l, runs := start(t, func(int) error {
			time.Sleep(run)
			return nil
		})
		l.RateLimited = true
		for range 500 {
			l.Kick()
			time.Sleep(2 * run)
		}
		synctest.Wait()
		hurried := len(*runs)
		for range 3 {
			l.Hurry()
			time.Sleep(3 * run)
		}
		synctest.Wait()
		if hurried = len(*runs) - hurried; hurried != 3 {
			t.Errorf("%d of 3 hurried runs have begun", hurried)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if got := (*runs)[requestBurst-1]; got != (requestBurst-1)*2*run+l.Debounce {
			t.Errorf("the last run of the burst is at %v", got)
		}
		if n := len(*runs); n < 66 || n > 72+requestBurst || (*runs)[n-1] < 499*2*run {
			t.Errorf("%d runs in 10 s, the last at %v; want about 70, and one after the last kick", n, (*runs)[n-1])
		}
	})
}
