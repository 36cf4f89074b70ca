package reconcile

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// Loop is a level-triggered reconcile loop. It calls Do after each request (Kick), after a failure, and periodically. New
// sets the defaults.
type Loop struct {
	Name string
	Do   func(context.Context) error
	// Debounce is how long a request waits for related requests, so that one run serves them all; default 2 ms.
	Debounce time.Duration
	// RateLimited spaces the runs out, so that a constant stream of requests takes at most about 7% of a CPU. Each run then
	// serves more requests.
	RateLimited bool
	// Retry is the first wait after a failure, doubled up to MaxRetry; default 200 ms.
	Retry time.Duration
	// MaxRetry is the longest wait after a failure; default Resync.
	MaxRetry time.Duration
	// Resync is the longest wait after a success; default 30 s.
	Resync time.Duration
	Log    *slog.Logger
	// Failure is the log message for a run that fails, at FailureLevel; "": Do reports its failures itself.
	Failure      string
	FailureLevel slog.Level

	kick, hurry Signal

	mu         sync.Mutex
	progressed time.Time     // when the current run began or last made progress; zero between runs
	err        error         // of the last run
	backoff    time.Duration // the wait after the last run; 0 if it succeeded
	logged     time.Time     // when err was logged
	// The last three fields belong to Repair (repair.go), which asks for a run when other software has changed an object that
	// this loop maintains.
	repaired    []time.Time // start times of the last minute's runs that Repair asked for
	repairing   bool        // Repair has asked for a run that has not begun yet
	lastChanged string      // the object named in the last call of Repair
}

// In a RateLimited loop, the time from the start of one run to the next is intervalFactor times the run's duration, but at most
// maxInterval. The first requestBurst requests after a quiet time do not wait.
const (
	intervalFactor = 15
	maxInterval    = 300 * time.Millisecond
	requestBurst   = 10
)

// logAgainAfter is how long a loop does not log the same error again.
const logAgainAfter = 30 * time.Second

// New returns a loop that is ready for Kick and Run.
func New(name string, log *slog.Logger, do func(context.Context) error) *Loop {
	return &Loop{
		Name: name, Do: do, Log: log, kick: NewSignal(), hurry: NewSignal(),
		Debounce: 2 * time.Millisecond, Retry: 200 * time.Millisecond, Resync: 30 * time.Second,
		Failure: "apply failed, will be retried", FailureLevel: slog.LevelError,
	}
}

// Kick asks for a run. It never blocks.
func (l *Loop) Kick() {
	l.kick.Kick()
}

// Hurry is a Kick whose run does not wait for the rate limit, because a new pod or a DNS response waits for it.
func (l *Loop) Hurry() {
	l.hurry.Kick()
	l.Kick()
}

// KickOn asks for a run now and after each change, until the context ends. changed returns a channel that the next
// change closes.
func (l *Loop) KickOn(ctx context.Context, changed func() <-chan struct{}) {
	for {
		next := changed()
		l.Kick()
		select {
		case <-ctx.Done():
			return
		case <-next:
		}
	}
}

// RunNow is Run with a first run that needs no Kick.
func (l *Loop) RunNow(ctx context.Context) error {
	l.Kick()
	return l.Run(ctx)
}

// Run serves until the context ends. The first run waits for the first Kick.
func (l *Loop) Run(ctx context.Context) error { return l.RunOn(ctx, nil) }

// RunOn is Run with a Kick for each value from changes. That channel may be closed only when the context is done.
func (l *Loop) RunOn(ctx context.Context, changes <-chan struct{}) error {
	ctx = context.WithValue(ctx, loopKey{}, l) // lets Do call Progress
	var next <-chan time.Time
	limiter := rate.NewLimiter(rate.Inf, requestBurst)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-changes:
			l.Kick()
			continue
		case <-l.kick:
			if !l.awaitRateLimit(ctx, limiter) {
				return nil
			}
			select { // this run also serves the kicks that came meanwhile
			case <-l.kick:
			default:
			}
		case <-next:
		}
		if ctx.Err() != nil {
			return nil
		}
		l.beginRun()
		began := time.Now()
		err := l.Do(ctx)
		if l.RateLimited {
			limiter.SetLimit(rate.Every(min(intervalFactor*time.Since(began), maxInterval)))
		}
		if ctx.Err() != nil {
			l.endRun(nil)
			return nil
		}
		next = time.After(l.endRun(err))
	}
}

// awaitRateLimit waits for Debounce, and for the limiter unless Hurry is called. It returns false if the context ends first.
func (l *Loop) awaitRateLimit(ctx context.Context, limiter *rate.Limiter) bool {
	reservation := limiter.Reserve()
	if !Pause(ctx, l.Debounce) {
		return false
	}
	// Consume a pending Hurry even if the limiter would not wait. Left in the channel, it would speed up a later run.
	select {
	case <-l.hurry:
		reservation.Cancel()
		return true
	default:
	}
	if wait := reservation.Delay(); wait > 0 {
		select {
		case <-ctx.Done():
			return false
		case <-l.hurry:
			reservation.Cancel()
		case <-time.After(wait):
		}
	}
	return true
}

// beginRun records that a run starts. A change that Repair reports from now on needs another run.
func (l *Loop) beginRun() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.progressed = time.Now()
	if l.repairing {
		l.repairing = false
		l.repaired = append(l.repaired, time.Now())
	}
}

// endRun records the result of a run, and returns the wait until the next.
func (l *Loop) endRun(err error) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.err
	l.err = err
	l.progressed = time.Time{}
	if err == nil {
		l.backoff = 0
		return l.Resync
	}
	l.backoff = min(max(l.Retry, 2*l.backoff), cmp.Or(l.MaxRetry, l.Resync))
	repeated := before != nil && before.Error() == err.Error() && time.Since(l.logged) < logAgainAfter
	if l.Failure != "" && !repeated {
		l.logged = time.Now()
		l.Log.Log(context.Background(), l.FailureLevel, l.Failure, "loop", l.Name, "retry_in_ms", l.backoff.Milliseconds(), "error", err)
	}
	return l.backoff
}

// Recovered clears the last error and resets the backoff. A Do that runs until it fails, such as a watch, calls it once it
// works again.
func (l *Loop) Recovered() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.err = nil
	l.backoff = 0
}

// Err returns the error of the last run.
func (l *Loop) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}
