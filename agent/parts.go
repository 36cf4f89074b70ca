package agent

import (
	"context"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/savedview"
	"github.com/sallyport/sallyport/host/apply"
	"github.com/sallyport/sallyport/host/check"
	"github.com/sallyport/sallyport/host/server"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/task"
	"github.com/sallyport/sallyport/vip/layer2"
)

// part is one feature of the agent: its background tasks, and what it adds to the status. What it does when the cluster state is
// written to the kernel is in apply.go. The gateway's equivalent is part.Part. Any field may be nil.
type part struct {
	Tasks []task.Task
	// Problems are called each time that a status is built.
	Problems []status.ProblemSource
	// Describe adds the feature's state to s, which already has the VIPs, the drop counters and the routes of the plan.
	Describe func(s *status.Status, plan cluster.Plan)
}

type sources = []status.ProblemSource

// listParts returns the one list of an agent's features. A status shows their problems in this order.
func (a *Agent) listParts() []part {
	return []part{
		a.viewPart(),
		a.kernelPart(),
		a.sourcesPart(),        // binds the selected pods' addresses to their interfaces
		a.unknownSourcesPart(), // reports lasting drops of packets from unknown pods or gateways
		// Measures the path MTU to each VIP.
		{Tasks: []task.Task{{Name: "path probe", Run: task.Infallible(a.paths.run)}}, Describe: a.paths.describe},
		a.processPart(),
		{Tasks: []task.Task{{Name: "startup taint", Run: a.cfg.Taint.Run}}, Problems: sources{a.cfg.Taint.Problems}},
		a.hostPart(),
		a.gatePart(),
		// Handles CNIs that bypass netfilter.
		{Tasks: []task.Task{{Name: "data plane", Run: func(ctx context.Context) error { return a.dataPlane.Run(ctx, a.host, a.loop.Kick) }}}, Problems: sources{a.dataPlane.Problems}},
		// On a host without Kubernetes, checks the hand-written Pods against the container networks.
		{Describe: func(s *status.Status, plan cluster.Plan) { describeContainers(s, plan, a.cfg.Tunnel.Device) }},
		// Keeps the node on the VXLAN network by which it reaches cloud VIPs.
		{
			Tasks:    []task.Task{{Name: "segment", Run: func(ctx context.Context) error { return a.segment.run(ctx, a.host) }}},
			Describe: a.segment.describe,
		},
		// These two report leaks: connections that should use a VIP, but bypass it.
		{Tasks: []task.Task{{Name: "conntrack index", Run: task.Infallible(a.leaks.KeepIndex)}}},
		{
			Tasks:    []task.Task{{Name: "leaks", Run: task.Infallible(func(ctx context.Context) { a.leaks.Run(ctx, a.loop.Kick) })}},
			Describe: a.leaks.Describe,
		},
		// Keeps conntrack from expiring idle TCP connections early.
		{Tasks: []task.Task{{Name: "conntrack timeouts", Run: task.Infallible(a.timeoutRefresher.Run)}}},
		// After a failover, makes the pods send TCP ACKs, from which the new holder learns the connections that were not replicated.
		{Tasks: []task.Task{{Name: "young connections", Run: a.prompter.Run}}},
		a.reportsPart(),              // tells the holders which VIPs this node has rules for, and the node's problems
		a.hintsPart(),                // advises pods that connect to a route's destination without being selected
		{Describe: describeHolds},    // notes the connections that a route covers but cannot steer
		{Describe: a.retry.describe}, // shorter TCP retransmission timeouts
		{Describe: a.fast.describe},  // the BPF fast path
		// Learns the addresses of FQDN destinations.
		{
			Tasks:    []task.Task{{Name: "names", Run: func(ctx context.Context) error { return a.names.Serve(ctx, a.loop.Repair) }}},
			Describe: a.names.Describe,
		},
	}
}

// viewPart follows the cluster state, whose cached copy is the "view", and records Kubernetes events. Its task "senders" notices
// packets from a gateway whose Node the view may lack.
func (a *Agent) viewPart() part {
	p := part{Tasks: []task.Task{{Name: "view", Run: a.view.Run}, {Name: "senders", Run: task.Infallible(a.watchSenders)}}}
	if a.cfg.EventRecorder != nil {
		p.Tasks = append(p.Tasks, task.Task{Name: "events", Run: task.Infallible(a.cfg.EventRecorder.Run)})
	}
	return p
}

// kernelPart writes the rules and routes to the kernel, and repairs what other software changes. a.loop does the writing. Kick
// asks it for another run, and Repair does so because other software has changed an object. a.filter is the nftables side.
func (a *Agent) kernelPart() part {
	return part{
		Tasks: []task.Task{
			{Name: "reconcile", Run: func(ctx context.Context) error {
				return a.loop.RunOn(ctx, a.host.Changes(ctx, layer2.Addresses|layer2.DefaultRoutes))
			}},
			{Name: "wiring", Run: a.podLinks.Run},    // tracks which interface each pod has
			{Name: "VIP probe", Run: a.vipProbe.Run}, // finds out whether a gateway still holds a former VIP
			{Name: "tunnel watch", Run: func(ctx context.Context) error { return a.tunnel.Watch(ctx, a.loop.Kick, a.loop.Repair) }},
			{Name: "rule watch", Run: func(ctx context.Context) error {
				return a.filter.Watch(ctx, func(what string) {
					a.leaks.RulesWereMissing.Store(true)
					a.loop.Repair(what)
				})
			}},
			{Name: "firewall", Run: a.filter.Run},
		},
		Problems: sources{
			func() []cluster.Problem { return apply.Stuck(a.cfg.NodeName, a.Healthy()) },
			a.filter.Problems,
			func() []cluster.Problem { return apply.TamperingProblems(a.loop.ContestedObject()) },
			a.tunnel.Check,
			func() []cluster.Problem {
				return routingProblems(a.tunnel, a.cfg.Tunnel.Device, a.wanted.Load(), a.loop.Err())
			},
			func() []cluster.Problem { return replyProblems(a.tunnel, a.cfg.NodeName, a.currentPlan()) },
		},
		Describe: func(s *status.Status, _ cluster.Plan) { s.Notes = append(s.Notes, a.filter.Notes()...) },
	}
}

// processPart runs the HTTP server, and reports problems of the agent's own files.
func (a *Agent) processPart() part {
	return part{
		Tasks: []task.Task{{Name: "HTTP", Run: func(ctx context.Context) error {
			return server.Serve(ctx, a.cfg.HTTP, a.cfg.TokenFile, a, a.metrics, a.log)
		}}},
		Problems: sources{
			func() []cluster.Problem { return server.TokenProblems(a.cfg.TokenFile) },
			func() []cluster.Problem { return savedview.Problems(a.cfg.StateDir) },
			func() []cluster.Problem { return check.Exposed(a.cfg.TokenFile) },
		},
	}
}

// hostPart watches what other software does to this host, and cleans up after a dead gateway.
func (a *Agent) hostPart() part {
	return part{
		Tasks: []task.Task{
			{Name: "clashes", Run: a.conflict.Run},                            // finds other software that clashes with the rules
			{Name: "reaper", Run: a.reaper.Run},                               // removes the VIPs that a dead gateway has left
			{Name: "former gateway", Run: task.Infallible(a.removeLeftovers)}, // removes such a gateway's rules and routes
			{Name: "node address", Run: func(ctx context.Context) error { return check.WatchNodeIP(ctx, a.host, a.cfg.NodeIP, a.log) }},
		},
		Problems: sources{a.conflict.Problems},
		Describe: func(s *status.Status, plan cluster.Plan) {
			a.conflict.Describe(s, plan)
			s.Problems = append(s.Problems, check.Obstacles("agent", s.VIPs)...)
			s.Problems = append(s.Problems, check.LeftBehind(a.host, a.floatingAddrs())...)
		},
	}
}
