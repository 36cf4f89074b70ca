package survey

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/source/kube"
)

// waitingNodes returns a finding for each node that gets no new pods (r.Waiting). The chart's admission policy keeps a node
// tainted until its agent has installed the rules, and has copied the node's boot ID into the annotation kube.BootIDKey.
func (r release) waitingNodes() (found []cluster.Problem) {
	agents := map[string]Member{}
	for _, m := range r.membersOf("agent") {
		agents[m.Node] = m
	}
	for _, n := range r.Waiting {
		why := "it has no agent pod"
		if m, has := agents[n.Name]; has {
			why = "pod " + m.Pod + ": " + cmp.Or(m.Problem, "the agent has not annotated the Node")
		}
		found = append(found, cluster.NodeWaitsForAgent.On(WholeInstallation,
			fmt.Sprintf("node %s gets no new pods until its agent has rules (%s)", n.Name, why)).
			WithFix(fmt.Sprintf("correct that, or let its pods use the node's IP with: kubectl annotate --overwrite node %s %s=%s",
				n.Name, kube.BootIDKey, n.Status.NodeInfo.BootID)))
	}
	return found
}

// explainNoPods explains why the release has no gateway or agent pod, and lists the nodes that wait for an agent. asked is
// the namespace that was searched.
func (r release) explainNoPods(asked string) string {
	lines := []string{r.whyNoPods(asked)}
	for _, f := range r.waitingNodes() {
		lines = append(lines, f.Message)
	}
	return strings.Join(lines, "\n")
}
