package holders

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/holderapi"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// helloHeadStart is how long a hello may take before the next VIP is greeted too. Its answer may make that needless.
const helloHeadStart = 100 * time.Millisecond

// Greet tells the holders what this node's rules have, until the context ends. They would otherwise ask by pings,
// which the node's firewall may drop. A node that drops its pods' traffic says so too, because no holder could see that.
func (r *Reporter) Greet(ctx context.Context) {
	var mu sync.Mutex
	due := map[netip.Addr]time.Time{}
	var stopped map[netip.Addr]cluster.Faults
	var greetings sync.WaitGroup
	defer greetings.Wait()
	reconcile.Every(ctx, holderapi.HelloEvery, func(ctx context.Context) {
		plan := r.Plan()
		now := time.Now()
		hello := r.hello(plan)
		vips := probingVIPs(plan)
		if len(stopped)+len(hello.Stopped) > 0 {
			vips = cluster.SortedAddrs(append(vips, usedVIPs(plan)...))
		}
		if !maps.Equal(stopped, hello.Stopped) {
			mu.Lock()
			clear(due)
			mu.Unlock()
		}
		stopped = hello.Stopped
		for _, vip := range vips {
			mu.Lock()
			early := now.Before(due[vip])
			mu.Unlock()
			if early {
				continue
			}
			headStart, answered := context.WithTimeout(ctx, helloHeadStart)
			greetings.Go(func() {
				defer answered()
				welcome, err := r.greet(ctx, vip, hello)
				if err != nil {
					r.Log.Debug("the holder has not answered a hello", "vip", vip, "error", err)
					return
				}
				mu.Lock()
				defer mu.Unlock()
				for _, held := range welcome.Held {
					due[held] = now.Add(welcome.Again() - holderapi.HelloEvery/2) // ticks are not exact
				}
			})
			<-headStart.Done()
		}
	})
}

func (r *Reporter) greet(ctx context.Context, vip netip.Addr, hello holderapi.Hello) (holderapi.Welcome, error) {
	ctx, cancel := context.WithTimeout(ctx, holderapi.HelloEvery)
	defer cancel()
	holder := r.Client(vip)
	defer holder.Close()
	return holder.Greet(ctx, hello)
}

func (r *Reporter) hello(plan cluster.Plan) holderapi.Hello {
	vips := slices.DeleteFunc(slices.Clone(plan.VIPs), func(vip netip.Addr) bool { return r.Harm(vip.Is6()) != nil })
	return holderapi.Hello{VIPs: vips, Blocks: plan.Blocks, Stopped: r.stoppedVIPs(plan)}
}

func (r *Reporter) stoppedVIPs(plan cluster.Plan) map[netip.Addr]cluster.Faults {
	vips := usedVIPs(plan)
	if len(vips) == 0 {
		return nil
	}
	stopped := map[netip.Addr]cluster.Faults{}
	for _, o := range r.Outages() {
		for _, vip := range vips {
			if o.Hits(vip) && !o.Stale {
				stopped[vip] |= o.Fault
			}
		}
	}
	return stopped
}

// usedVIPs returns the VIPs of the routes that select pods of this node.
func usedVIPs(plan cluster.Plan) (vips []netip.Addr) {
	for _, r := range plan.Routes {
		if r.Pods > 0 {
			vips = append(vips, r.VIPs...)
		}
	}
	return vips
}

// probingVIPs returns the VIPs whose holders check the agents for a feature: those of blocks and callbacks.
func probingVIPs(plan cluster.Plan) (vips []netip.Addr) {
	for _, r := range plan.Routes {
		if r.Sources != nil && r.Pods > 0 {
			vips = append(vips, r.VIPs...)
		}
	}
	for _, c := range plan.Callbacks {
		vips = append(vips, c.VIP)
	}
	return cluster.SortedAddrs(vips)
}
