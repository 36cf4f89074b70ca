package host

import (
	"context"
	"errors"
	"sync"
	"time"
)

// Applied records the results of applying the view to the kernel.
type Applied struct {
	metrics *Metrics
	first   chan struct{}

	mu   sync.Mutex
	last Apply
}

// NewApplied returns an empty record.
func NewApplied(metrics *Metrics) *Applied {
	return &Applied{metrics: metrics, first: make(chan struct{})}
}

// First returns a channel that is closed when the first run has succeeded.
func (a *Applied) First() <-chan struct{} { return a.first }

// Run calls apply once and records the result. first reports whether this is the first run that succeeded.
func (a *Applied) Run(ctx context.Context, apply func(context.Context) error) (first bool, err error) {
	begin := time.Now()
	err = apply(ctx)
	took := time.Since(begin)
	a.metrics.Applied(took, err)

	a.mu.Lock()
	defer a.mu.Unlock()
	a.last.At, a.last.Seconds, a.last.Error = begin, took.Seconds(), ""
	if err != nil {
		a.last.Errors++
		a.last.Error = err.Error()
		return false, err
	}
	if first = !a.last.Done; first {
		close(a.first)
	}
	a.last.Done = true
	return first, nil
}

// Last returns the result of the last run.
func (a *Applied) Last() Apply {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.last
}

// Ready returns an error before the first run, and whenever the last run failed.
func (a *Applied) Ready() error {
	switch last := a.Last(); {
	case last.Error != "":
		return errors.New(last.Error)
	case !last.Done:
		return errors.New("no rules have been applied yet: no cluster state has been loaded from --source")
	}
	return nil
}
