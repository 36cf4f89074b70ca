package reconcile

import (
	"context"
	"fmt"
	"time"
)

// StuckAfter is how long a run, one call of a Loop's function, may go without progress. The longest step is writing the rules for
// 5,000 pods from scratch. It takes under a second of CPU time, so even an overloaded node stays far below this. Every timeout
// inside a run must be shorter.
const StuckAfter = 2 * time.Minute

// loopKey is the key of the Loop in the context of its runs.
type loopKey struct{}

// Progress records that the run to which ctx belongs has finished a step, with or without an error. Outside a run it
// does nothing.
func Progress(ctx context.Context) {
	l, inRun := ctx.Value(loopKey{}).(*Loop)
	if !inRun {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.progressed.IsZero() { // it is zero between runs
		l.progressed = time.Now()
	}
}

// Stuck returns an error while a run has made no progress for StuckAfter. The daemons' /healthz reports that error, so that
// the liveness probe restarts the process. A loop whose runs fail is not stuck: it retries, and a restart would do no more.
func (l *Loop) Stuck() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.progressed.IsZero() || time.Since(l.progressed) < StuckAfter {
		return nil
	}
	return fmt.Errorf("the %s loop has been stuck since %s", l.Name, l.progressed.UTC().Format(time.RFC3339))
}
