package survey

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/source/kube"
	"github.com/sallyport/sallyport/internal/escape"
)

// This file finds the nodes that lack an agent. An agent copies its node's boot ID into the annotation kube.BootIDKey once it
// has rules. The chart's admission policy keeps a node tainted until then, if a fail-closed route exists. The annotation stays
// until the node is clean.

// maxNamedNodes limits the nodes that one finding names.
const maxNamedNodes = 20

// usualCleanup stands in for kube.Release.Cleanup if the CRD is gone.
const usualCleanup = "--image=IMAGE -- sallyport cleanup --state-dir /host/var/lib/sallyport --run-dir /host/run/sallyport " +
	"--cni-conf-dir /host/etc/cni/net.d --cni-bin-dir /host/opt/cni/bin"

func (r release) nodeFindings() []cluster.Problem {
	found := slices.Concat(r.waitingNodes(), r.abandonedNodes())
	if r.NodesErr != nil {
		found = append(found, cluster.KindUnread.Advise(WholeInstallation, r.NodesErr.Error()))
	}
	if r.SkippedPolicy != "" {
		found = append(found, cluster.NodePolicySkipped.Advise(WholeInstallation,
			"the API server does not enforce the admission policy "+r.SkippedPolicy+
				", so a new node's selected pods can start before its agent, and use the node's IP"))
	}
	return found
}

func (r release) agentsByNode() map[string]Member {
	agents := map[string]Member{}
	for _, m := range r.membersOf("agent") {
		agents[m.Node] = m
	}
	return agents
}

// waitingNodes returns a finding for each node that gets no new pods.
func (r release) waitingNodes() (found []cluster.Problem) {
	agents := r.agentsByNode()
	for _, n := range r.Nodes {
		if !kube.WaitsForAgent(&n) {
			continue
		}
		if r.NoFailClosedRoute { // Kubernetes tries again to remove the taint only when the Node changes
			found = append(found, cluster.NodeWaitsForAgent.On(WholeInstallation,
				"node "+n.Name+" gets no new pods for up to five minutes, although no fail-closed route is left").
				WithFix("to free it now, run: kubectl taint node "+n.Name+" "+kube.HeldTaint(&n)+":NoSchedule-"))
			continue
		}
		why := "it has no agent pod"
		if m, has := agents[n.Name]; has {
			why = "pod " + m.Pod + ": " + cmp.Or(m.Problem, "the agent has not annotated the Node")
		}
		found = append(found, cluster.NodeWaitsForAgent.On(WholeInstallation,
			fmt.Sprintf("node %s gets no new pods until its agent has rules (%s)", n.Name, why)).
			WithFix(fmt.Sprintf("correct that, or let it get pods without an agent: kubectl annotate --overwrite node %s %s=%s",
				n.Name, kube.BootIDKey, n.Status.NodeInfo.BootID)))
	}
	return found
}

// abandonedNodes returns one finding for all nodes that have had an agent, and have no agent pod now. An agent pod that does not
// work is reported as such.
func (r release) abandonedNodes() []cluster.Problem {
	agents := r.agentsByNode()
	var names []string
	for _, n := range r.Nodes {
		if _, has := agents[n.Name]; !has && kube.HadAgent(&n) {
			names = append(names, n.Name)
		}
	}
	if len(names) == 0 || r.lastRevision().status == uninstalling {
		return nil
	}
	slices.Sort(names)
	found := cluster.NodeLostAgent.On(WholeInstallation, "Sallyport's rules and CNI plugin may be left without an agent on node "+
		escape.Few(names, ", ", maxNamedNodes)+", where new pods may not start")
	// A pod that is yet to be created or scheduled may be meant for one of these nodes.
	if _, unscheduled := agents[""]; unscheduled || len(r.missingPods("agent")) > 0 {
		return []cluster.Problem{found.WithFix("if that lasts, correct what keeps the agents' pods away")}
	}
	fix := "clean each node while it is up"
	if set, _ := r.workload("agent"); set != nil {
		fix = "let agent.nodeSelector, agent.affinity and agent.tolerations allow each node, or clean it once it has no gateway"
	}
	return []cluster.Problem{found.WithFix(fmt.Sprintf(
		"%s: kubectl -n kube-system debug node/%[2]s --attach --profile=sysadmin %s; "+
			"if that succeeds, run: kubectl annotate node %[2]s %[4]s-",
		fix, names[0], cmp.Or(r.Cleanup, usualCleanup), kube.BootIDKey))}
}

// withNodes adds the nodes that lack an agent to the advice for an installation without pods. searchedWell says that the
// release's namespace was searched. Otherwise the agents may run elsewhere, unless their ClusterRole is gone too.
func (r release) withNodes(advice string, searchedWell bool) string {
	found := r.waitingNodes()
	if searchedWell || (r.Complete && !r.hasAgentRole()) {
		found = append(found, r.abandonedNodes()...)
	}
	lines := []string{advice}
	for _, f := range found {
		lines = append(lines, f.Message)
	}
	return strings.Join(lines, "\n")
}
