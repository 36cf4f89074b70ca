package agent

import (
	"context"
	"time"

	"github.com/sallyport/sallyport/agent/leftovers"
	"github.com/sallyport/sallyport/internal/reconcile"
)

const leftoversEvery = 5 * time.Second

// removeLeftovers cleans up after a gateway that has left this node. It polls, because the kernel does not announce that.
func (a *Agent) removeLeftovers(ctx context.Context) {
	remover := leftovers.Remover{Host: a.host, Fence: a.fence, Routes: a.tunnel, Tunnel: a.cfg.Tunnel, Log: a.log}
	var logged string
	reconcile.Every(ctx, leftoversEvery, func(ctx context.Context) {
		if !a.wanted.Load().planned {
			return // the gateway's rules may be the only ones that guard the tunnel
		}
		if err := remover.Check(ctx, time.Now()); err != nil && err.Error() != logged {
			logged = err.Error()
			a.log.Warn("cannot remove the rules of a former gateway, will retry", "error", err)
		}
	})
}
