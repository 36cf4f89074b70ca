package apply

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/inet"
)

// Applied records the result of each apply, for the status and the readiness check. An apply is one run that writes the rules for
// the cluster state to the kernel. It is "finished" if it has done all of its steps, even if some failed for IPv4 or for IPv6.
type Applied struct {
	observe func(took time.Duration, err error)
	first   chan struct{} // see First

	mu   sync.Mutex
	last status.Apply
	// errByFamily has the last run's error for IPv4 (Four) and for IPv6 (Six). finished says whether that run has finished.
	errByFamily FamilyErrors
	finished    bool
}

// NewApplied returns an empty record. It passes the duration and the result of each apply to observe.
func NewApplied(observe func(took time.Duration, err error)) *Applied {
	never := errors.New("no rules have been applied yet: no cluster state has been loaded from --source")
	return &Applied{observe: observe, first: make(chan struct{}), errByFamily: FamilyErrors{Four: never, Six: never}}
}

// First returns a channel that is closed when a run has finished for the first time.
func (a *Applied) First() <-chan struct{} { return a.first }

// Run calls apply once and records the result. The run has finished if apply returns nil or a plain FamilyErrors. Any other
// error means that it has stopped early, even an error that wraps a FamilyErrors. first is true for the first finished run.
func (a *Applied) Run(ctx context.Context, apply func(context.Context) error) (first bool, err error) {
	begin := time.Now()
	err = apply(ctx)
	took := time.Since(begin)
	a.observe(took, err)

	a.mu.Lock()
	defer a.mu.Unlock()
	a.last.At, a.last.Seconds, a.last.Error = begin, took.Seconds(), ""
	if err != nil {
		a.last.Errors++
		a.last.Error = err.Error()
	}
	a.errByFamily, a.finished = err.(FamilyErrors) //nolint:errorlint // an error that wraps them has stopped the apply
	if a.finished = a.finished || err == nil; !a.finished {
		a.errByFamily = FamilyErrors{Four: err, Six: err}
		return false, err
	}
	if first = !a.last.Done; first {
		close(a.first)
	}
	a.last.Done = true
	return first, err
}

// Last returns the result of the last run.
func (a *Applied) Last() status.Apply {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.last
}

// Ready returns an error until the first run, and whenever the last run had any error.
func (a *Applied) Ready() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.finished {
		return a.errByFamily.Err()
	}
	return a.errByFamily.Four // after an unfinished run, both families have the same error
}

// Finished reports whether the last run has finished.
func (a *Applied) Finished() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.finished
}

// FamilyError returns the last run's error that affects the traffic of one address family, or nil.
func (a *Applied) FamilyError(family inet.Family) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.errByFamily.Of(family)
}
