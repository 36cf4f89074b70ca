package await

import (
	"context"
	"fmt"
	"os"
	"time"
)

// LimitVariable is the environment variable that replaces the default Limit, for example under emulation.
const LimitVariable = "SALLYPORT_WAIT_LIMIT"

// Limit is how long a test waits for one event, not counting stalls. It is also the timeout for a dial or a read that
// must succeed. Only TestMain may change it.
var Limit = configuredLimit()

func configuredLimit() time.Duration {
	text := os.Getenv(LimitVariable)
	if text == "" {
		return 2 * time.Minute
	}
	limit, err := time.ParseDuration(text)
	if err != nil || limit <= 0 {
		fmt.Fprintf(os.Stderr, "%s=%s: give a positive duration, such as 10m\n", LimitVariable, text)
		os.Exit(2)
	}
	return limit
}

// step is the unit in which a limit is used up.
const step = 50 * time.Millisecond

// withLimit returns a context that ends after the limit. The limit is slept off in steps, so each late wake-up extends
// the deadline, whether the host stalled, the process was stopped, or the CPUs were busy.
func withLimit(parent context.Context, limit time.Duration) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(parent)
	ended := make(chan struct{})
	began := time.Now()
	go func() {
		defer close(ended)
		for left := limit; left > 0; left -= step {
			select {
			case <-ctx.Done():
				return
			case <-time.After(min(left, step)):
			}
		}
		cancel(fmt.Errorf("gave up after %v, plus %v of stalls", limit, (time.Since(began) - limit).Round(time.Millisecond)))
	}()
	return ctx, func() {
		cancel(nil)
		<-ended
	}
}
