package agent

import (
	"context"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/agent/cni"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/task"
	"github.com/sallyport/sallyport/vip"
)

// This file connects the agent to its CNI plugin, the "gate": see package cni.

func (a *Agent) gatePart() part {
	return part{
		Tasks: []task.Task{
			{Name: "gate", Run: a.gate.Run},
			{Name: "new pods", Run: func(ctx context.Context) error { return a.gate.Listen(ctx, a.handleNewPod) }},
			{Name: "inherited pods", Run: task.Infallible(a.reportInheritedPods)},
		},
		Problems: sources{a.gate.Problems, func() []cluster.Problem { return a.gate.RuntimeProblems(a.wanted.Load().view.Pods) }},
	}
}

// confirmTimeout is how long handleNewPod waits until the rules include a new pod.
const confirmTimeout = time.Minute

// handleNewPod installs the rules for a pod that the CNI plugin has announced. The holders cannot know the pod's addresses until
// the API server shows them, so handleNewPod keeps reporting the pod to them until then.
func (a *Agent) handleNewPod(ctx context.Context, pod cluster.Arrival, reply cni.Reply) {
	if pod.Valid() {
		a.addrOwners.Assigned(pod, time.Now())     // tracks which pod owns each address
		a.outliers.Assigned(pod.Addrs, time.Now()) // tracks the pod addresses outside the pod CIDRs
		a.podPorts.Forget(pod.Addrs)               // their former ports may not be gone yet
		if !a.view.Current() {
			reply.End() // so that the plugin asks the source at once
		}
		confirm, cancel := context.WithTimeout(ctx, confirmTimeout)
		defer cancel()
		// Renew registers the pod, and waits for the next update of the rules.
		if a.arrivals.Renew(confirm, pod) != nil {
			return
		}
	} else {
		a.loop.Kick() // the plugin may have loaded its table
	}
	if a.releasesPods.Load() && a.view.Current() {
		reply.Yes()
	}
	a.reporter.ReportNewPod(ctx, pod, a.currentPlan, a.arrivals.IsAccepted, reply.End)
}

// inheritedPod is a new pod whose addresses the previous agent knew only from the CNI plugin.
type inheritedPod struct {
	cluster.Arrival
	waitForRules func(context.Context) error
}

// inheritAddrs takes over what the previous agent knew about its pods' addresses, and the API server may not show yet. Otherwise
// a new pod would get the routes of its address's previous pod. saved are the pods of that agent's view.
func (a *Agent) inheritAddrs(saved []cluster.Pod) {
	rules := a.gate.Published()
	if !rules.Live {
		return
	}
	a.addrOwners.Inherit(saved, rules.Know)
	for _, known := range rules.Pods {
		pod := cluster.Arrival{UID: known.UID, Addrs: known.Addrs, Node: a.cfg.NodeName}
		hasSavedAddrs := func(p cluster.Pod) bool { return p.UID == pod.UID && len(p.Addrs) > 0 }
		if pod.Valid() && !slices.ContainsFunc(saved, hasSavedAddrs) {
			a.inheritedPods = append(a.inheritedPods, inheritedPod{pod, a.arrivals.Resume(pod)})
		}
	}
}

// reportInheritedPods continues the previous agent's reports to the holders.
func (a *Agent) reportInheritedPods(ctx context.Context) {
	var reports sync.WaitGroup
	defer reports.Wait()
	for _, pod := range a.inheritedPods {
		reports.Go(func() {
			if pod.waitForRules(ctx) == nil {
				a.reporter.ReportNewPod(ctx, pod.Arrival, a.currentPlan, a.arrivals.IsAccepted, func() {})
			}
		})
	}
}

// pluginSettings returns what the plugin needs to know to start bystanders without the agent.
func (a *Agent) pluginSettings() cni.Settings {
	view := a.wanted.Load().view
	s := cni.Settings{
		View: filepath.Base(a.view.File()), DeletedRoutes: filepath.Base(a.deletedRoutes.file),
		Tunnel: a.cfg.Tunnel, HolderAPIPort: a.cfg.Names.Port, SegmentPort: a.cfg.Segment.Port,
		Insides: map[netip.Addr]netip.Addr{}, Blocks: vip.Blocks(a.cfg.VIPs), Internal: a.cfg.Internal, PodPool: a.cfg.PodPool,
		APIServers: view.APIServers, Names: view.Names.OfExclusiveRoutes(view.Routes),
	}
	for _, v := range a.cfg.VIPs {
		s.Insides[v.Addr] = v.Inside()
	}
	for _, gateway := range a.cfg.Outside {
		s.Outside = append(s.Outside, gateway.Addrs...)
	}
	return s
}

// removeBystanderGuard removes the tables that the plugin has loaded, once the agent's own rules do their work.
func (a *Agent) removeBystanderGuard(ctx context.Context, run *applyRun) error {
	if a.cfg.Gate.ConfDir == "" || run.errors.Err() != nil {
		return nil
	}
	return a.filter.RemoveBystanderGuard(ctx)
}
