package kube

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/sallyport/sallyport/host/status/conditions"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// The states of a node without an agent. They are label values of a metric.
const (
	waiting = "waiting" // see WaitsForAgent
	lost    = "lost"    // an agent has run on the node, and none is ready now
)

const (
	// agentPatience is how long a node may be without its agent. That covers the pull of an image after a boot or an upgrade.
	agentPatience = 5 * time.Minute
	// checksPerPatience is how often the nodes are checked in that time.
	checksPerPatience = 10
	// maxNodeEvents limits the events of one check, so that a fault of all nodes does not delay the routes' events.
	maxNodeEvents = 20
	// eventLifetime is how long an API server keeps an event by default.
	eventLifetime = time.Hour
)

// Agentless finds the nodes that wait for their agent, or have lost it. No agent can report those, so the gateways do.
//
// An upgrade, a reboot, a drain and a dead node also leave a node without a ready agent. A node therefore counts only after it
// has been ready, uncordoned and without an agent for the whole of Patience.
//
// Agentless has watches of its own, so that an agent's restart causes no new view.
type Agentless struct {
	Patience time.Duration // change it only before Run

	client      *Client
	agentPods   resource
	events      *Events
	watchErrors *watchErrors
	nodes       *table[nodeState]
	agents      *table[string] // for each agent pod: its node if the pod is ready, otherwise ""

	absences map[nodeState]absence
	counts   atomic.Pointer[map[string]int]
}

// nodeState is the part of a Node that Agentless needs.
type nodeState struct {
	name, uid, bootID string
	withoutAgent      string // the node's state if no agent is ready there; "": the node does not count
}

// absence is an unbroken time in which a node has had no ready agent.
type absence struct{ since, told time.Time }

// NewAgentless starts nothing. agentPods is the value of --agent-pods.
func NewAgentless(client *Client, agentPods string, events *Events) (*Agentless, error) {
	namespace, selector, _ := strings.Cut(agentPods, "/")
	if _, err := labels.Parse(selector); err != nil || namespace == "" || selector == "" {
		return nil, fmt.Errorf("--agent-pods %s: give NAMESPACE/LABELSELECTOR, such as sallyport/app.kubernetes.io/component=agent",
			agentPods)
	}
	return &Agentless{
		Patience: agentPatience, client: client, events: events,
		agentPods: resource{client: client.core, plural: "pods", namespace: namespace, labels: selector, example: &corev1.Pod{}},
		// The gateway's Source also watches pods and Nodes, and reports the errors.
		watchErrors: newWatchErrors(client.watchErrors.server, slog.New(slog.DiscardHandler)),
		nodes:       newTable("Node", func() {}, stateOfNode),
		agents:      newTable("Pod", func() {}, nodeOfReadyPod),
	}, nil
}

func stateOfNode(obj any) (nodeState, field.ErrorList) {
	n := obj.(*corev1.Node)
	state := nodeState{name: n.Name, uid: string(n.UID), bootID: n.Status.NodeInfo.BootID}
	switch {
	case !IsReady(n) || n.Spec.Unschedulable:
	case WaitsForAgent(n):
		state.withoutAgent = waiting
	case HadAgent(n):
		state.withoutAgent = lost
	}
	return state, nil
}

func nodeOfReadyPod(obj any) (string, field.ErrorList) {
	p := obj.(*corev1.Pod)
	if slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	}) {
		return p.Spec.NodeName, nil
	}
	return "", nil
}

// Counts returns the number of nodes in each state. It returns nil while the API server cannot be read.
func (a *Agentless) Counts() map[string]int {
	if counts := a.counts.Load(); counts != nil {
		return *counts
	}
	return nil
}

// Run checks the nodes until the context ends.
func (a *Agentless) Run(ctx context.Context) {
	var reflectors sync.WaitGroup
	defer reflectors.Wait()
	nodes := resource{client: a.client.trimmed, plural: "nodes", example: &corev1.Node{}, paged: a.nodes.Transformer()}
	pods := a.agentPods
	pods.paged = a.agents.Transformer()
	reflectors.Go(func() { follow(ctx, nodes, a.nodes, a.watchErrors) })
	reflectors.Go(func() { follow(ctx, pods, a.agents, a.watchErrors) })
	reconcile.Every(ctx, a.Patience/checksPerPatience, func(context.Context) { a.check(time.Now()) })
}

func (a *Agentless) check(now time.Time) {
	nodes, _, nodesRead := a.nodes.values()
	agents, _, agentsRead := a.agents.values()
	if !nodesRead || !agentsRead || len(a.watchErrors.problems()) > 0 {
		a.absences = nil // an old list would make an agent's restart look lasting
		a.counts.Store(nil)
		return
	}
	hasAgent := make(map[string]bool, len(agents))
	for _, node := range agents {
		hasAgent[node] = true
	}
	absences := map[nodeState]absence{}
	counts := map[string]int{waiting: 0, lost: 0}
	// All gateways compute the same period, so the API server keeps one event for each node and period.
	period := now.Truncate(eventLifetime)
	told := 0
	for _, n := range nodes {
		// A waiting node counts even with a ready agent, which may be unable to annotate the Node.
		if n.withoutAgent == "" || (n.withoutAgent == lost && hasAgent[n.name]) {
			continue
		}
		absent, known := a.absences[n]
		if !known {
			absent.since = now
		}
		if now.Sub(absent.since) >= a.Patience {
			counts[n.withoutAgent]++
			if absent.told.Before(period) && told < maxNodeEvents {
				a.events.tellOnce([]conditions.Event{n.event()}, fmt.Sprint(n.bootID, " ", period.Unix()))
				absent.told = period
				told++
			}
		}
		absences[n] = absent
	}
	a.absences = absences
	a.counts.Store(&counts)
}

func (n nodeState) event() conditions.Event {
	e := conditions.Event{
		Object: conditions.Object{Kind: "Node", Name: n.name, UID: n.uid}, Warning: true, Action: "Check",
		Reason: "SallyportAgentLost", Note: "The node's Sallyport agent is gone or not ready, so new selected pods wait",
	}
	if n.withoutAgent == waiting {
		e.Reason = "WaitsForSallyportAgent"
		e.Note = "The node gets no new pods until its Sallyport agent has rules"
	}
	e.Note += ": kubectl sallyport status shows the cause and the fix"
	return e
}
