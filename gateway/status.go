package gateway

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host"
	"github.com/sallyport/sallyport/host/boottime"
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

	s.VIPs = r.vips()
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
		s.Problems = append(s.Problems, r.mirror.Problems()...)
		s.Problems = slices.Concat(s.Problems, callbackProblems(plan, s.VIPs), poolProblems(plan, s.VIPs))
		s.Audit = r.mirror.Recorder().Describe()
		s.Problems = append(s.Problems, r.mirror.Recorder().Problems()...)
	}
	s.Names = r.names.Entries()
	s.Problems = append(s.Problems, r.names.Problems()...)
	s.Problems = slices.Concat(s.Problems, r.followerProblems(plan), r.followers.problems(plan))
	s.Notes = append(s.Notes, r.names.Notes()...)
	s.Problems = append(s.Problems, unaudited(r.cfg, plan)...)
	s.Problems = append(s.Problems, r.agentProbe.problems(plan)...)
	s.Problems = append(s.Problems, host.TokenProblems(r.cfg.TokenFile)...)
	s.Problems = append(s.Problems, host.Exposed(r.cfg.KeyFile, r.cfg.TokenFile)...)
	if r.cfg.Peers != nil { // its problems may duplicate the view's
		s.Problems = cluster.SortProblems(append(s.Problems, r.cfg.Peers.Problems()...))
	}
	s.Problems = append(s.Problems, r.filter.Problems()...)
	s.Problems = append(s.Problems, host.Undone(r.loop.Undone())...)
	s.Problems = append(s.Problems, r.tunnel.Check()...)
	s.Problems = append(s.Problems, r.rpFilterProblems(r.electorate.vips, plan)...)
	s.Problems = append(s.Problems, r.clash.Problems()...)
	s.Problems = append(s.Problems, snat.MaskProblems(r.cfg.SNAT.Tunnel.Marks)...)
	s.Problems = append(s.Problems, host.Obstacles(s.Program, s.VIPs)...)
	s.Problems = append(s.Problems, r.watch.problems()...)
	s.Problems = append(s.Problems, r.listings.problems()...)
	s.Problems = append(s.Problems, r.muteProblems()...)
	r.out.describe(&s)
	s.Problems = append(s.Problems, host.LeftBehind(r.host, r.watch.floating())...)
	s.Problems = append(s.Problems, r.conflicts.problems()...)
	for _, p := range r.gossip.Problems() {
		s.Problems = append(s.Problems, cluster.Problem{Object: cluster.Object{Name: p.Object}, Reason: cluster.Reason(p.Reason), Message: p.Message})
	}
	for _, text := range r.electorate.problems() {
		s.Problems = append(s.Problems, cluster.Problem{Object: cluster.KindGateway.Named(r.cfg.NodeName), Reason: cluster.Misconfigured, Message: text})
	}
	if r.cfg.Replicas%2 == 0 {
		s.Problems = append(s.Problems, cluster.Problem{
			Object: cluster.KindGateway.Named(r.cfg.NodeName), Field: "--replicas", Reason: cluster.Misconfigured, Message: evenReplicas(r.cfg.Replicas),
		})
	}
	return s
}

// stuckAfter is how long the election loop may go without a turn before the gateway is unhealthy.
const stuckAfter = 10 * time.Second

// Healthy implements host.Program.
func (r *Replica) Healthy() error {
	if _, _, turned := r.electorate.status(); turned != 0 && boottime.Now()-turned > stuckAfter {
		return fmt.Errorf("the election has been stalled for %v", boottime.Now()-turned)
	}
	return nil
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
	states, _, _ := r.electorate.status()
	follows := r.mirror != nil && time.Since(r.started) < followTimeout
	for _, s := range states {
		if s.Holder == "" && !s.Unshared {
			return fmt.Errorf("VIP %s has no holder: %d of the %d voters needed for a quorum are reachable", s.VIP, len(s.Recent), s.Quorum)
		}
		if !follows || s.Holder == "" || s.Holder == r.cfg.Gossip.Name {
			continue
		}
		v := []inspect.VIP{{Addr: r.electorate.vips[s.VIP].Addr}}
		if r.mirror.Describe(v); !v[0].Replication.InStep {
			return fmt.Errorf("the connections of VIP %s are still being replicated from gateway %s", s.VIP, s.Holder)
		}
	}
	return nil
}

// incarnation returns a number that distinguishes this run of the process from others. It is never zero.
func incarnation() uint64 { return rand.Uint64() | 1 }
