package gateway

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host/boottime"
	"github.com/sallyport/sallyport/inspect"
	"github.com/sallyport/sallyport/inspect/report"
)

// Reporter publishes the replica's state for people to read. Run calls sight whenever it likes, keeps its failures to
// itself, and returns when its context ends.
type Reporter interface {
	Run(ctx context.Context, sight func() report.ReplicaState)
}

// outcome is the result of the last attempt to apply a view.
type outcome struct {
	done     bool
	plan     cluster.Plan
	problems []cluster.Problem
	err      string
}

// sight returns this replica's current state for the Reporter.
func (r *Replica) sight() report.ReplicaState {
	r.mu.Lock()
	last := r.outcome
	r.mu.Unlock()
	vips := r.vips()
	if r.mirror != nil {
		r.mirror.Describe(vips)
	}
	// Read before the problems, so that a probe that ends in between cannot leave both empty.
	unchecked := !r.agentProbe.poolsChecked()
	return report.ReplicaState{
		Name: r.cfg.Gossip.Name, Node: r.cfg.NodeName,
		Applied: last.done, Plan: last.plan, ApplyError: last.err, VIPs: vips, PoolsUnchecked: unchecked,
		Problems: slices.Concat(last.problems, r.agentProbe.problems(last.plan), r.followerProblems(last.plan), callbackProblems(last.plan, vips), poolProblems(last.plan, vips)),
	}
}

// callbackProblems reports the gateways whose release does not support callbacks.
func callbackProblems(plan cluster.Plan, vips []inspect.VIP) (problems []cluster.Problem) {
	for _, v := range vips {
		if v.Replication == nil {
			continue
		}
		if v.Replication.WithoutCallbacks {
			problems = append(problems, cluster.HolderWithoutCallbacks(plan, v.Addr, v.Holder)...)
		}
		var old []string
		for _, s := range v.Replication.Standbys {
			if !s.Callbacks {
				old = append(old, s.Name)
			}
		}
		problems = append(problems, cluster.StandbysWithoutCallbacks(plan, v.Addr, old)...)
	}
	return problems
}

// poolProblems reports the gateways whose release does not support pools.
func poolProblems(plan cluster.Plan, vips []inspect.VIP) []cluster.Problem {
	var old []string
	holders := map[netip.Addr]string{}
	for _, v := range vips {
		if holders[v.Addr] = v.Holder; v.Replication == nil {
			continue
		}
		for _, s := range v.Replication.Standbys {
			if s.WithoutPools {
				old = append(old, s.Name)
			}
		}
	}
	slices.Sort(old)
	return cluster.GatewaysWithoutPools(plan, slices.Compact(old), holders)
}

// vips returns the state of each VIP. Status, trace and the Reporter all use it.
func (r *Replica) vips() (all []inspect.VIP) {
	conflicts, unclaimed := r.conflicts.problems(), r.keeper.failures()
	now, boot := time.Now(), boottime.Now()
	states, transitions, _ := r.electorate.status()
	for _, state := range states {
		v := r.electorate.vips[state.VIP]
		out := inspect.VIP{
			Addr: v.Addr, Inside: v.Via, Interface: v.Interface, Holder: state.Holder, Held: state.Role == election.Holder && state.Until > boot,
			Since: now.Add(state.Since - boot), Term: state.Term, Voters: state.Recent, Replicas: r.cfg.Replicas,
			LeaseSeconds: max(0, state.Until-boot).Seconds(), HeartbeatSeconds: state.RTT.Seconds(), Transitions: transitions[state.VIP],
			DuplicateOwners: r.conflicts.count(v.Addr), Barred: state.Why, Unclaimed: unclaimed[state.VIP],
		}
		if out.Since.Before(r.started) { // nothing was known before
			out.Since = r.started
		}
		for _, p := range conflicts {
			if slices.ContainsFunc(v.Addrs(), func(a netip.Addr) bool { return p.Object == vipObject(a) }) {
				out.Conflict = p.Message
			}
		}
		r.electorate.describe(state.VIP, &out)
		all = append(all, out)
	}
	return all
}
