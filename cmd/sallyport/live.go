package main

import (
	"context"
	"fmt"

	"github.com/sallyport/sallyport/cluster"
)

// checkLive implements status --wait --live. It returns an error while the gateway or agent at addr has not read its
// --source, and has only the cluster state that it saved on disk. /readyz accepts that state, so that a restart works during
// an outage of the API server.
func checkLive(ctx context.Context, addr string) error {
	_, s, err := fetchStatus(ctx, addr)
	if err != nil || s.Live {
		return err
	}
	err = fmt.Errorf("the %s on %s has only its saved cluster state", s.Program, s.Node)
	for _, p := range s.Problems {
		if p.Reason == cluster.Unreadable {
			return fmt.Errorf("%w: %s: %s", err, p.Object, p.Message)
		}
	}
	return err
}
