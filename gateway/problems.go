package gateway

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host"
	"github.com/sallyport/sallyport/inspect"
	"github.com/sallyport/sallyport/snat"
)

// problemSource is a part of a gateway that may find something wrong.
type problemSource struct {
	// watched must be set if a problem can have a Harm. The gateway then asks every few seconds, and not only for a status.
	watched  bool
	problems host.ProblemSource
}

// problemSources is the one list of a gateway's problems. The status shows them all, and the election ranks the gateway
// by those that have a Harm. A watched source must not use vips.
func (r *Replica) problemSources(plan cluster.Plan, vips []inspect.VIP) []problemSource {
	type problems = []cluster.Problem
	return []problemSource{
		{watched: true, problems: r.viewProblems},
		{problems: func() problems { return r.replicationProblems(plan, vips) }},
		{problems: r.names.Problems},
		{problems: func() problems { return r.followerProblems(plan) }},
		{problems: func() problems { return unaudited(r.cfg, plan) }},
		{problems: func() problems { return r.restrictionProblems(plan) }},
		{watched: true, problems: r.excessProblems},
		{problems: func() problems { return r.agentProbe.problems(plan, false) }},
		{problems: func() problems { return host.TokenProblems(r.cfg.TokenFile) }},
		{problems: func() problems { return host.Exposed(r.cfg.KeyFile, r.cfg.TokenFile) }},
		{problems: func() problems { return host.Stuck(r.cfg.NodeName, r.Healthy()) }},
		{watched: true, problems: r.filter.Problems},
		{watched: true, problems: func() problems { return host.Undone(r.loop.Undone()) }},
		{watched: true, problems: r.tunnel.Check},
		{watched: true, problems: func() problems { return r.rpFilterProblems(r.owner.VIPs(), plan) }},
		{problems: r.clash.Problems},
		{problems: func() problems { return snat.MaskProblems(r.cfg.SNAT.Tunnel.Marks) }},
		{watched: true, problems: func() problems { return host.Obstacles("gateway", nil) }},
		{watched: true, problems: r.muteProblems},
		{problems: func() problems { return host.LocalRoutes(r.cfg.VIPs) }},
		{problems: r.owner.Problems},
		{problems: r.replicaProblems},
		{problems: r.splitProblems},
		{problems: r.routed.GROProblems},
		{watched: true, problems: r.cloud.Problems},
		{watched: true, problems: r.out.problems},
		{watched: true, problems: r.nextHops.Problems},
		{watched: true, problems: func() problems { return r.blockDisagreements(plan) }},
		{watched: true, problems: r.arp.BlockProblems},
		{watched: true, problems: r.deliveryProblems},
	}
}

// viewProblems returns the problems of the manifests and of the list of peers, which may have the same ones.
func (r *Replica) viewProblems() []cluster.Problem {
	r.mu.Lock()
	problems := slices.Concat(r.problems, r.view.Problems())
	r.mu.Unlock()
	if r.cfg.Peers != nil {
		problems = cluster.SortProblems(append(problems, r.cfg.Peers.Problems()...))
	}
	return problems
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

// faults returns what harms each VIP on this host: the problems, and a failed apply, which a status reports beside them.
func (r *Replica) faults(problems []cluster.Problem) map[netip.Addr]cluster.Faults {
	if r.cfg.VoteOnly {
		return nil
	}
	var all cluster.Faults
	if r.applied.Last().Error != "" {
		all = cluster.Rules
	}
	faults := map[netip.Addr]cluster.Faults{}
	for _, v := range r.cfg.VIPs {
		faults[v.Addr] = all | cluster.FaultsOf(problems, v.Addr)
	}
	return faults
}

// The watched sources are asked every assessEvery. On a host with so many addresses or routes that this would take more
// than a hundredth of the time, they are asked less often, but at least every assessAtLeastEvery.
const (
	assessEvery        = 2 * time.Second
	assessAtLeastEvery = 15 * time.Second
)

// assessAgain is the work of the loop assess.
func (r *Replica) assessAgain(context.Context) error {
	began := time.Now()
	r.assessNow()
	r.assess.Resync = min(max(assessEvery, 100*time.Since(began)), assessAtLeastEvery)
	return nil
}

// assessNow tells the election about the problems that harm traffic.
func (r *Replica) assessNow() {
	r.assessing.Lock()
	defer r.assessing.Unlock()
	r.owner.SetFaults(r.faults(r.watchedProblems()))
	r.imputeBlocks()
}

// watchedProblems returns the problems that may harm traffic.
func (r *Replica) watchedProblems() (problems []cluster.Problem) {
	plan, _ := r.planAndView()
	for _, source := range r.problemSources(plan, nil) {
		if source.watched {
			problems = append(problems, source.problems()...)
		}
	}
	return problems
}

// examine looks for faults at once, because a holder has found one that this host may share.
func (r *Replica) examine() {
	r.out.moved.Store(true)
	r.loop.Kick()
	r.assess.Kick()
}
