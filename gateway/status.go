package gateway

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host"
	"github.com/sallyport/sallyport/inspect"
	"github.com/sallyport/sallyport/netfilter"
	"github.com/sallyport/sallyport/snat"
)

// Fenced is the drop reason for packets that the fence dropped: they came for a VIP whose lease had ended on this host.
const Fenced = "fenced"

// Status implements host.Program.
func (r *Replica) Status(ctx context.Context) host.Status {
	r.mu.Lock()
	s := host.Status{
		Program: "gateway", Name: r.cfg.Gossip.Name, Node: r.cfg.NodeName, Version: r.cfg.Version, Started: r.started,
		Netfilter: r.filter.Name, Priority: r.priority, PriorityRefused: !r.raised, Timing: r.cfg.Timing, Live: r.view.Live(),
		Apply: r.applied.Last(), Problems: slices.Concat(r.problems, r.view.Problems()), Dropped: map[string]netfilter.Counts{},
	}
	plan, want := r.plan, r.wanted
	r.mu.Unlock()
	s.Describe(plan)
	s.Aged(r.view)
	if want != nil {
		s.Notes = slices.Clone(want.notes())
	}

	counts, err := r.filter.Counters(ctx)
	if err != nil {
		s.Problems = append(s.Problems, cluster.Problem{
			Object: cluster.Object{Name: "netfilter " + r.filter.Name}, Reason: cluster.Unreadable, Message: err.Error(),
		})
	}
	for _, reason := range snat.Refusals() {
		s.Dropped[reason] = counts[reason]
	}
	if fenced, err := r.fence.Dropped(); err == nil {
		s.Dropped[Fenced] = netfilter.Counts{Packets: fenced}
	}
	for i, route := range plan.Routes {
		s.Routes[i].Sent = counts[snat.RouteCounter(route.ID)]
	}
	r.fast.describe(&s, plan.Routes)

	r.owner.Describe(&s)
	for i := range s.VIPs {
		if v := &s.VIPs[i]; v.Holder == "" {
			v.Since = time.Time{} // in the JSON of every release, Since refers to a holder
		}
	}
	s.DescribeUse(plan)
	r.census.describe(s.VIPs, s.Routes, plan.Routes)
	s.Notes = append(s.Notes, r.census.notes(plan.Routes)...)
	if r.mirror != nil {
		r.mirror.Describe(s.VIPs)
		s.Audit = r.mirror.Recorder().Describe()
	}
	s.Names = r.names.Entries()
	s.Notes = append(s.Notes, r.names.Notes()...)
	if r.cfg.Peers != nil { // its problems may duplicate the view's
		s.Problems = cluster.SortProblems(append(s.Problems, r.cfg.Peers.Problems()...))
	}
	s.Collect(r.problemSources(plan, s.VIPs))
	r.out.describe(&s)
	return s
}

// problemSources lists the parts of a gateway that may find something wrong.
func (r *Replica) problemSources(plan cluster.Plan, vips []inspect.VIP) []host.ProblemSource {
	type problems = []cluster.Problem
	return []host.ProblemSource{
		func() problems { return r.replicationProblems(plan, vips) },
		r.names.Problems,
		func() problems { return r.followerProblems(plan) },
		func() problems { return unaudited(r.cfg, plan) },
		func() problems { return r.agentProbe.problems(plan) },
		func() problems { return host.TokenProblems(r.cfg.TokenFile) },
		func() problems { return host.Exposed(r.cfg.KeyFile, r.cfg.TokenFile) },
		func() problems { return host.Stuck(r.cfg.NodeName, r.Healthy()) },
		r.filter.Problems,
		func() problems { return host.Undone(r.loop.Undone()) },
		r.tunnel.Check,
		func() problems { return r.rpFilterProblems(r.owner.VIPs(), plan) },
		r.clash.Problems,
		func() problems { return snat.MaskProblems(r.cfg.SNAT.Tunnel.Marks) },
		func() problems { return host.Obstacles("gateway", vips) },
		r.muteProblems,
		func() problems { return host.LocalRoutes(r.cfg.VIPs) },
		r.owner.Problems,
		r.replicaProblems,
	}
}

func (r *Replica) replicationProblems(plan cluster.Plan, vips []inspect.VIP) []cluster.Problem {
	if r.mirror == nil {
		return nil
	}
	return slices.Concat(r.mirror.Problems(), callbackProblems(plan, vips), poolProblems(plan, vips), r.mirror.Recorder().Problems())
}

func (r *Replica) replicaProblems() []cluster.Problem {
	if r.cfg.Replicas%2 != 0 {
		return nil
	}
	return []cluster.Problem{{Object: cluster.KindGateway.Named(r.cfg.NodeName), Field: "--replicas", Reason: cluster.Misconfigured, Message: evenReplicas(r.cfg.Replicas)}}
}

// followTimeout is how long after its start a gateway stays unready while it lacks the holders' connections. A holder
// that cannot be followed must not block an upgrade.
const followTimeout = 30 * time.Second

// Ready implements host.Program: the rules are in the kernel, and the replicas agree on who holds what.
//
// A VIP that too few replicas are configured with needs no holder: a new VIP list is rolled out to one replica at a
// time, each after the previous one is ready. A standby must also have the holders' connections, or such a rollout
// could restart the last gateway that has them: some releases of Kubernetes ignore minReadySeconds.
func (r *Replica) Ready() error {
	if err := r.applied.Ready(); err != nil {
		return err
	}
	return r.followsHolders(r.owner.States())
}

// followsHolders returns an error if a VIP has no holder, or if this standby lacks a holder's connections.
func (r *Replica) followsHolders(states []election.Status) error {
	follows := r.mirror != nil && time.Since(r.started) < followTimeout
	for _, s := range states {
		if s.Holder == "" && !s.Unshared {
			return fmt.Errorf("VIP %s has no holder: %d of the %d voters needed for a quorum are reachable", s.VIP, len(s.Recent), s.Quorum)
		}
		if !follows || s.Holder == "" || s.Holder == r.cfg.Gossip.Name {
			continue
		}
		v := []inspect.VIP{{Addr: netip.MustParseAddr(s.VIP)}}
		if r.mirror.Describe(v); !v[0].Replication.InStep {
			return fmt.Errorf("the connections of VIP %s are still being replicated from gateway %s", s.VIP, s.Holder)
		}
	}
	return nil
}
