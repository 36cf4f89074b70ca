// Package await lets a test wait for an event under a generous deadline. The deadline grows by the time for which the
// test's own process was stalled, so a busy machine fails no test, and a broken product makes no test hang.
package await

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"
)

// tellEvery is how often a wait reports its condition's last error.
const tellEvery = 20 * time.Second

// Until polls the condition until it returns nil. After Limit, it fails the test with the condition's last error.
func Until(t testing.TB, condition func() error) {
	t.Helper()
	tell := func(waited time.Duration, err error) {
		fmt.Fprintf(os.Stderr, "%s waits for %s: %v\n", t.Name(), waited, err)
	}
	if err := Poll(context.Background(), Limit, tell, condition); err != nil { // t.Context is done during clean-ups
		t.Fatal(err)
	}
}

// True is Until for a condition that has no error to report. The text says what the test waits for.
func True(t testing.TB, what string, condition func() bool) {
	t.Helper()
	Until(t, func() error {
		if !condition() {
			return errors.New(what)
		}
		return nil
	})
}

// From receives from the channel. It fails the test if nothing arrives within Limit.
func From[T any](t testing.TB, channel <-chan T) (value T) {
	t.Helper()
	ctx, cancel := withLimit(context.Background(), Limit)
	defer cancel()
	select {
	case value = <-channel:
	case <-ctx.Done():
		t.Fatalf("%v: nothing arrived on the channel", context.Cause(ctx))
	}
	return value
}

// Poll is Until for callers that are not tests. It passes the condition's last error to tell every 20 seconds.
func Poll(ctx context.Context, limit time.Duration, tell func(waited time.Duration, err error), condition func() error) error {
	ctx, cancel := withLimit(ctx, limit)
	defer cancel()
	began := time.Now()
	for told := began; ; {
		over := context.Cause(ctx) // read first, so that the last poll begins after the deadline
		looked := time.Now()
		err := condition()
		if err == nil {
			return nil
		}
		if over != nil {
			return fmt.Errorf("%w: %w", over, err)
		}
		now := time.Now()
		if now.Sub(told) >= tellEvery {
			told = now
			tell(now.Sub(began).Round(time.Second), err)
		}
		time.Sleep(pause(now.Sub(looked), now.Sub(began)))
	}
}

// pause between two looks: what a look takes is left to others nine times over, and more the longer all looks
// have been in vain. A look that takes long has mostly waited itself, and is soon followed by the next, unless it
// has been in vain for seconds.
func pause(look, inVain time.Duration) time.Duration {
	const soon = 200 * time.Millisecond
	return max(2*time.Millisecond, min(inVain/20, soon), min(9*look, max(soon, inVain/10), time.Second))
}
