package cluster

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
)

// patience is how long what is awaited may take before it is said that it is.
const patience = 20 * time.Second

// WaitLimit is the least limit of a wait on a cluster, whose own timeouts last minutes.
const WaitLimit = 10 * time.Minute

// Await polls the condition until it holds, the context ends or the limit has passed. It reports long waits to tell.
func Await(ctx context.Context, tell io.Writer, condition func() error) error {
	return await.Poll(ctx, max(await.Limit, WaitLimit), func(waited time.Duration, err error) {
		_, _ = fmt.Fprintf(tell, "the cluster waits for %s: %v\n", waited, err)
	}, condition)
}

// still says from time to time that something goes on, until the function is called.
func still(tell io.Writer, what string) (end func()) {
	begin, done, ended := time.Now(), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		speak := time.NewTicker(patience)
		defer speak.Stop()
		for {
			select {
			case <-done:
				return
			case <-speak.C:
				_, _ = fmt.Fprintf(tell, "%s waits for %s\n", what, time.Since(begin).Round(time.Second))
			}
		}
	}()
	return func() { close(done); <-ended }
}
