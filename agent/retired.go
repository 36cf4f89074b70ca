package agent

import (
	"context"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/host/reconcile"
	"github.com/sallyport/sallyport/snat"
)

const retireEvery = 20 * time.Second

// retireVIPs frees the former VIPs on a node that a gateway has left. Its rules would silence them until the next boot,
// whichever host gets them. It polls, because the kernel does not announce that a gateway has gone.
func (a *Agent) retireVIPs(ctx context.Context) {
	reconcile.Every(ctx, retireEvery, func(context.Context) {
		a.mu.Lock()
		want := a.wanted
		a.mu.Unlock()
		if want == nil || !a.view.Live() {
			return
		}
		var inUse []netip.Addr
		for _, w := range want.ways {
			inUse = append(inUse, w.VIP, w.Inside)
		}
		for _, v := range a.cfg.VIPs {
			inUse = append(inUse, v.Addrs()...)
		}
		retired, err := a.fence.Retire(inUse, snat.TableName)
		if len(retired) > 0 {
			a.log.Info("removed unused VIPs from the rules of a former gateway", "addresses", retired)
		}
		if err != nil {
			a.log.Warn("cannot remove unused VIPs from the rules of a former gateway", "error", err)
		}
	})
}
