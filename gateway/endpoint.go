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
	"github.com/sallyport/sallyport/names"
	"github.com/sallyport/sallyport/names/endpoint"
)

// listenRetryAfter is the longest pause before another try at a port that was in use.
const listenRetryAfter = 10 * time.Second

// serveAgents answers agents at every VIP, until the context ends. Only the VIP's holder is reached.
func (r *Replica) serveAgents(ctx context.Context) {
	var servers sync.WaitGroup
	for _, v := range r.cfg.VIPs {
		server := endpoint.Server{InForce: r.names.InForce, Heard: r.followers.heard, Arrived: r.arrived, Log: r.log}
		server.HasNames = func(vip netip.Addr) bool {
			resolver, _ := r.tended.Load(vip)
			return resolver == v.Addr
		}
		server.Confirm = func(ctx context.Context, vip netip.Addr, claim names.Claim) (names.Name, error) {
			return r.names.LookUp(ctx, vip, claim, r.cfg.Resolver)
		}
		loop := reconcile.New("agents", r.log.With("vip", v.Addr), func(ctx context.Context) error {
			if r.host.Speaks(v) != nil {
				return nil
			}
			return server.Run(ctx, v.Addr, netip.AddrPortFrom(v.Inside(), r.cfg.SNAT.NamesPort))
		})
		loop.MaxRetry = listenRetryAfter
		loop.Failure = "cannot listen for the agents: FQDN destinations do not work, and new pods wait"
		servers.Go(func() { _ = loop.RunNow(ctx) })
	}
	servers.Wait()
}

// arrived takes a node's report of a new pod. The address that the report comes from says which node that is.
func (r *Replica) arrived(ctx context.Context, from netip.Addr, pod cluster.Arrival) error {
	snap, _ := r.view.Snapshot()
	i := slices.IndexFunc(snap.Nodes, func(n cluster.Node) bool { return slices.Contains(n.Addrs, from) })
	if i < 0 {
		return fmt.Errorf("%s is the address of no Node", from)
	}
	pod.Node = snap.Nodes[i].Name
	// The report can overtake the API server's event, which would then wait for the source's next view.
	stop := r.pods.OnPut(pod.UID, r.loop.Kick)
	defer stop()
	return r.arrivals.Add(ctx, pod)
}
