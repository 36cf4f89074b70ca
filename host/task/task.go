//go:build linux

package task

import (
	"context"
	"runtime/pprof"

	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/internal/priority"
)

// Task is a part of a daemon that runs until its context ends. Its failure ends the daemon.
type Task struct {
	Name string // labels its goroutines in profiles
	// Priority runs the task in a scheduling class, such as priority.Urgent. The default is normal priority.
	// Goroutines that the task starts have the priority of the process.
	Priority func(run func())
	Run      func(ctx context.Context) error
}

// Infallible adapts a function that returns no error to Task.Run.
func Infallible(run func(context.Context)) func(context.Context) error {
	return func(ctx context.Context) error {
		run(ctx)
		return nil
	}
}

// RunTasks returns the first failure when all tasks have returned. A failure ends the context of the others.
func RunTasks(ctx context.Context, tasks []Task) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, t := range tasks {
		g.Go(func() (err error) {
			run := func() { pprof.Do(ctx, pprof.Labels("task", t.Name), func(ctx context.Context) { err = t.Run(ctx) }) }
			if t.Priority == nil {
				priority.Default(run)
			} else {
				t.Priority(run)
			}
			return err
		})
	}
	return g.Wait()
}
