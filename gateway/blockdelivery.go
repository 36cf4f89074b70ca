package gateway

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/reconcile"
	"github.com/sallyport/sallyport/internal/uplink"
)

const (
	pingRoutersEvery = 5 * time.Second
	routerTimeout    = 500 * time.Millisecond
	routerTries      = 3
)

// blockDelivery has the blocks that a router does not deliver to this holder.
type blockDelivery struct {
	mu    sync.Mutex
	found []cluster.Problem
}

func (d *blockDelivery) problems() []cluster.Problem {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.found)
}

// watchDelivery pings the routers from the blocks of the held VIPs, until the context ends.
func (r *Replica) watchDelivery(ctx context.Context) {
	reconcile.Every(ctx, pingRoutersEvery, func(ctx context.Context) {
		plan := r.currentPlan()
		var found []cluster.Problem
		for _, v := range r.cfg.VIPs {
			used := plan.InBlock(v.Addr)
			if len(used) == 0 || r.arp.Announcing(v.Addr) {
				continue
			}
			fix := fmt.Sprintf("give the router a route for %s via %s, or add onlink to --vip if the block is in the router's subnet", v.Block, v.Addr)
			if v.Routed {
				fix = fmt.Sprintf("announce %s by BGP, or route it to a gateway", v.Block)
			}
			for _, router := range r.nextHops.Routers(v.Addr) {
				if lost := r.undelivered(ctx, router, v.Addr, used); len(lost) > 0 {
					found = append(found, cluster.Problem{Object: vipObject(v.Addr), Reason: cluster.Undelivered, Message: fmt.Sprintf(
						"the router %s answers a ping from the VIP, but not from %s of its block: %s, and allow the block in the router's filters", router.Router, lost[0], fix)})
				}
			}
		}
		r.delivery.mu.Lock()
		defer r.delivery.mu.Unlock()
		r.delivery.found = found
	})
}

// undelivered tries the first and the last of the used addresses, because a route may be too narrow. The VIP's ping goes
// last, so a router that ignores pings or limits their rate proves nothing.
func (r *Replica) undelivered(ctx context.Context, router uplink.Hop, vip netip.Addr, used []netip.Addr) []netip.Addr {
	lost := slices.Compact([]netip.Addr{used[0], used[len(used)-1]})
	for try := 0; try < routerTries && len(lost) > 0; try++ {
		if ctx.Err() != nil || !r.fence.Open(vip) {
			return nil
		}
		var err error
		if lost, err = r.host.Unanswered(router, append(lost, vip), routerTimeout); err != nil || slices.Contains(lost, vip) {
			r.log.Debug("cannot test the delivery of a block", "vip", vip, "router", router.Router, "error", err)
			return nil
		}
	}
	return lost
}
