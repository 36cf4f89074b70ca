package gateway

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/flows/mirror"
	"github.com/sallyport/sallyport/host"
	"github.com/sallyport/sallyport/host/priority"
	"github.com/sallyport/sallyport/vip"
)

// Run serves until the context ends. It returns when the VIPs are released and
// everything it started has ended.
func (r *Replica) Run(ctx context.Context) error {
	all := r.watch.floating()
	defer r.host.Close()
	defer r.fence.Stop()
	defer r.relay.Stop()
	defer r.announcer.Close()
	defer r.out.table.Close()
	defer r.fast.loop.Close()
	// Install the fence at ordinary priority: no VIP is held yet, and other hosts' packets may be passing through.
	var err error
	priority.Ordinary(func() { err = r.fence.Install(ctx, all, r.lease) })
	if err != nil {
		return r.filter.Explain(ctx, err)
	}
	stale, err := r.host.Reap(all)
	if err != nil {
		return fmt.Errorf("remove VIPs that an earlier run left on this host: %w", err)
	}
	if len(stale) > 0 {
		r.log.Warn("removed VIPs that an earlier run left on this host", "vips", stale)
	}
	if err := r.relay.Remove(); err != nil {
		return err
	}
	// The tasks outlive the caller's context: they end once no VIP is left to hand over.
	stopped, ctx := ctx, context.WithoutCancel(ctx)
	ctx, leave := context.WithCancel(ctx)
	defer leave()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		defer leave()
		stop, end := context.WithCancel(stopped)
		defer end()
		defer context.AfterFunc(ctx, end)()
		if r.spread(ctx, stop); ctx.Err() == nil {
			r.leave(ctx)
		}
		return nil
	})
	// Gossip and keeper outlive the election, which needs both to resign.
	after, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	g.Go(func() error {
		err, port := r.gossip.Run(after), r.cfg.Gossip.Bind.Port()
		return host.PortTaken(host.PortTaken(err, "udp", port), "tcp", port)
	})
	if r.cfg.Peers != nil {
		g.Go(func() error { return r.cfg.Peers.Run(ctx, r.gossip.SetPeers) })
	}
	g.Go(func() error { return r.keeper.run(after) })
	g.Go(func() error { return r.announcer.Follow(after) })
	g.Go(func() error { return r.fence.Follow(after, r.log) })
	g.Go(func() error {
		return r.host.WatchGone(after, vip.Addrs(r.watch.holdable()), r.log, r.keeper.reclaimMissing)
	})
	g.Go(func() error {
		defer end()
		return r.electorate.run(ctx)
	})
	watched, unwatch := context.WithCancel(ctx)
	defer unwatch()
	defer context.AfterFunc(stopped, unwatch)()
	g.Go(func() error { return r.watch.run(watched) })
	g.Go(func() error { return r.view.Run(ctx) })
	g.Go(func() error { return r.tunnel.Watch(ctx, r.loop.Kick, r.loop.Mend) })
	g.Go(func() (err error) {
		priority.Ordinary(func() { err = r.filter.Watch(ctx, r.loop.Mend) })
		return err
	})
	g.Go(func() (err error) {
		priority.NotRealTime(func() { err = r.loop.Run(ctx) })
		return err
	})
	g.Go(func() error { return r.conflicts.run(ctx) })
	g.Go(func() error {
		priority.Collect(after)
		return nil
	})
	g.Go(func() error {
		r.electorate.follow(ctx, func() {
			r.watch.changed() // a new holder may reveal whether a VIP is a Node's own address
			r.page.Changed()
		})
		return nil
	})
	g.Go(func() error {
		priority.Ordinary(func() { r.census.run(ctx) })
		return nil
	})
	g.Go(func() error {
		priority.Ordinary(func() { r.agentProbe.run(ctx) })
		return nil
	})
	g.Go(func() (err error) {
		priority.Ordinary(func() { err = r.names.Run(ctx, r.tendNames) })
		return err
	})
	if r.mirror != nil {
		g.Go(func() error { return host.PortTaken(r.mirror.Run(ctx), "tcp", r.cfg.FlowsPort) })
	} else {
		g.Go(func() error { return mirror.Alone(ctx, r.cfg.Gossip.Name, r.electorate, r.scopes(), r.log) })
	}
	g.Go(func() error { return r.reloadKeys(ctx) })
	g.Go(func() error { return host.KeepsNodeIP(ctx, r.host, r.cfg.NodeIP, r.log) })
	if r.cfg.Reporter != nil {
		g.Go(func() error {
			r.cfg.Reporter.Run(ctx, r.sight)
			return nil
		})
	}
	g.Go(func() (err error) {
		priority.Ordinary(func() { err = r.clash.Run(ctx) })
		return err
	})
	g.Go(func() (err error) {
		priority.Ordinary(func() { err = r.filter.Run(ctx) })
		return err
	})
	if r.cfg.Allowlist != "" {
		g.Go(func() error {
			return host.ServeOnly(ctx, "--allowlist-listen", r.cfg.Allowlist, r.Handlers(), r.log)
		})
	}
	g.Go(func() error {
		priority.Ordinary(func() { r.serveAgents(ctx) })
		return nil
	})
	g.Go(func() error { return host.Serve(ctx, r.cfg.HTTP, r.cfg.TokenFile, r, r.metrics, r.log) })
	return g.Wait()
}

// guard extends the fence to the announcements on an interface. It runs at ordinary priority, so that the
// transaction does not take the CPU from packets.
func (r *Replica) guard(ctx context.Context, iface string) (err error) {
	priority.Ordinary(func() { err = r.fence.Guard(ctx, iface) })
	return err
}

// putUpFence reinstalls the fence, closed, after another program removed it.
func (r *Replica) putUpFence(ctx context.Context) error {
	if err := r.fence.Mend(ctx); err != nil {
		return err
	}
	r.watch.guardAll(ctx)
	return nil
}
