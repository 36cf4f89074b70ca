package gateway

import (
	"context"

	"github.com/sallyport/sallyport/flows/mirror"
	"github.com/sallyport/sallyport/host"
	"github.com/sallyport/sallyport/host/priority"
)

// Run serves until the context ends. It returns when the VIPs are released and
// everything it started has ended. See also ErrRestart.
func (r *Replica) Run(ctx context.Context) error {
	defer r.host.Close()
	defer r.fence.Stop()
	defer r.fast.loop.Close()
	if err := r.owner.Start(ctx); err != nil {
		return r.filter.Explain(ctx, err)
	}
	// The tasks outlive the caller's context: they end once no VIP is left to hand over.
	running, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	stop, restart := context.WithCancel(ctx)
	defer restart()
	err := host.RunTasks(running, append(r.tasks(),
		host.Task{Name: "premises", Priority: priority.Ordinary, Run: func(ctx context.Context) error { return r.watchPremises(ctx, restart) }},
		host.Task{Name: "owner", Run: func(running context.Context) error {
			defer end()
			return r.owner.Run(running, stop)
		}},
	))
	if err == nil && stop.Err() != nil && ctx.Err() == nil {
		return ErrRestart
	}
	return err
}

// tasks lists what runs beside the ownership of VIPs.
func (r *Replica) tasks() []host.Task {
	tasks := []host.Task{
		{Name: "view", Run: r.view.Run},
		{Name: "tunnel watch", Run: func(ctx context.Context) error { return r.tunnel.Watch(ctx, r.loop.Kick, r.loop.Mend) }},
		{Name: "host watch", Priority: priority.Ordinary, Run: host.Infallible(r.followHost)},
		{Name: "route watch", Priority: priority.Ordinary, Run: r.followRoutes},
		{Name: "rule watch", Priority: priority.Ordinary, Run: func(ctx context.Context) error { return r.filter.Watch(ctx, r.loop.Mend) }},
		{Name: "reconcile", Priority: priority.NotRealTime, Run: r.loop.Run},
		{Name: "garbage collection", Run: host.Infallible(priority.Collect)},
		{Name: "next hop search", Priority: priority.Ordinary, Run: r.nextHops.Search},
		{Name: "next hop requests", Run: r.nextHops.Ask},
		{Name: "assess", Priority: priority.Ordinary, Run: r.assess.RunNow},
		{Name: "census", Priority: priority.Ordinary, Run: host.Infallible(r.census.run)},
		{Name: "abandoned flows", Priority: priority.Ordinary, Run: host.Infallible(func(ctx context.Context) {
			r.sweeper.watchAbandoned(ctx, r.cfg.SNAT.AbandonedMark(), r.filter.Counters)
		})},
		{Name: "agent probe", Priority: priority.Ordinary, Run: host.Infallible(r.agentProbe.run)},
		{Name: "failover notices", Priority: priority.Ordinary, Run: host.Infallible(r.reportFailovers)},
		{Name: "names", Priority: priority.Ordinary, Run: func(ctx context.Context) error { return r.names.Run(ctx, r.tendNames) }},
		{Name: "replication", Run: r.replicate},
		{Name: "keys", Run: r.reloadKeys},
		{Name: "node address", Run: func(ctx context.Context) error { return host.KeepsNodeIP(ctx, r.host, r.cfg.NodeIP, r.log) }},
		{Name: "split", Priority: priority.Ordinary, Run: r.keepSplitting},
		{Name: "clashes", Priority: priority.Ordinary, Run: r.clash.Run},
		{Name: "firewall", Priority: priority.Ordinary, Run: r.filter.Run},
		{Name: "agents", Priority: priority.Ordinary, Run: host.Infallible(r.serveAgents)},
		{Name: "HTTP", Run: func(ctx context.Context) error {
			return host.Serve(ctx, r.cfg.HTTP, r.cfg.TokenFile, r, r.metrics, r.log)
		}},
	}
	if len(r.cfg.blocks()) > 0 {
		tasks = append(tasks, host.Task{Name: "block delivery", Priority: priority.Ordinary, Run: host.Infallible(r.watchDelivery)})
	}
	if r.cfg.Peers != nil {
		tasks = append(tasks, host.Task{Name: "peers", Run: func(ctx context.Context) error { return r.cfg.Peers.Run(ctx, r.gossip.SetPeers) }})
	}
	if r.cfg.Reporter != nil {
		tasks = append(tasks, host.Task{Name: "reporter", Run: host.Infallible(func(ctx context.Context) { r.cfg.Reporter.Run(ctx, r.sight) })})
	}
	if r.cfg.Allowlist != "" {
		tasks = append(tasks, host.Task{Name: "allowlist", Run: func(ctx context.Context) error {
			return host.ServeOnly(ctx, "--allowlist-listen", r.cfg.Allowlist, r.Handlers(), r.log)
		}})
	}
	return tasks
}

func (r *Replica) replicate(ctx context.Context) error {
	if r.mirror == nil {
		return mirror.Alone(ctx, r.cfg.Gossip.Name, r, r.scopes(), r.log)
	}
	return host.PortTaken(r.mirror.Run(ctx), "tcp", r.cfg.FlowsPort)
}
