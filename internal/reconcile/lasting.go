package reconcile

import (
	"context"
	"log/slog"
	"time"
)

// Condition is an abnormal state of the host that counts only if it persists. The zero value is the normal state.
type Condition struct {
	What        string        // describes the state; "" means normal
	MinDuration time.Duration // how long it must last
}

// AwaitPersistent calls read after each value from changes, until read has returned the same abnormal Condition for its
// MinDuration. It returns that condition's What, or "" when ctx is done.
func AwaitPersistent(ctx context.Context, changes <-chan struct{}, log *slog.Logger, read func() (Condition, error)) (what string) {
	ctx, end := context.WithCancel(ctx)
	defer end()
	var before string
	var since time.Time
	l := New("host", log, nil)
	l.Debounce = 100 * time.Millisecond // read may list all routes
	l.MaxRetry = 10 * time.Second
	l.Failure = "cannot read the host's interfaces"
	l.FailureLevel = slog.LevelWarn
	l.Do = func(context.Context) error {
		current, err := read()
		if current.What != before {
			before = current.What
			since = time.Now()
		}
		// Read again when the condition will have lasted long enough.
		l.Resync = current.MinDuration - time.Since(since)
		switch {
		case current.What == "":
			l.Resync = time.Hour
		case l.Resync <= 0:
			what = current.What
			end()
		}
		return err
	}
	_ = l.RunOn(ctx, changes) // it never fails
	return what
}
