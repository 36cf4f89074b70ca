package agent

import (
	"context"
	"time"

	"github.com/sallyport/sallyport/agent/leftovers"
	"github.com/sallyport/sallyport/internal/reconcile"
)

const leftoversEvery = 5 * time.Second

// removeLeftovers removes the rules and routes of a gateway that no longer runs on this node. It polls, because no kernel event
// announces that a gateway has gone.
func (a *Agent) removeLeftovers(ctx context.Context) {
	remover := leftovers.Remover{Host: a.host, Fence: a.fence, Routes: a.tunnel, Tunnel: a.cfg.Tunnel, Log: a.log}
	var logged string
	reconcile.Every(ctx, leftoversEvery, func(ctx context.Context) {
		if !a.wanted.Load().planned {
			// The agent has no cluster state yet, and so no rules of its own. Keep the former gateway's rules, which may be the
			// only ones that guard the tunnel.
			return
		}
		if err := remover.Check(ctx, time.Now()); err != nil && err.Error() != logged {
			logged = err.Error()
			a.log.Warn("cannot remove the rules of a former gateway, will retry", "error", err)
		}
	})
}
