package agent

import (
	"context"

	"github.com/sallyport/sallyport/cluster"
)

// StartupTaint keeps the scheduler from putting pods on a node that has no rules yet.
type StartupTaint interface {
	// Lift asks for the node to be opened for pods, and does not block. The agent calls it whenever it has installed rules from
	// the current cluster state, rather than from a copy that an earlier run saved.
	Lift()
	Run(ctx context.Context) error
	Problems() []cluster.Problem
}

// noTaint is the StartupTaint of an agent that is not configured to lift a taint.
type noTaint struct{}

func (noTaint) Lift()                       {}
func (noTaint) Run(context.Context) error   { return nil }
func (noTaint) Problems() []cluster.Problem { return nil }
