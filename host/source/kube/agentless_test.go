package kube

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sallyport/sallyport/cluster"
)

// agentlessCluster returns an Agentless that has read the nodes n0 and so on. Each has had an agent, and has none now.
func agentlessCluster(t *testing.T, nodes int) *Agentless {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	client := &Client{watchErrors: newWatchErrors("api", log)}
	a, err := NewAgentless(client, "ns/a=b", NewEvents(client, "gateway", "n0", log))
	if err != nil {
		t.Fatal(err)
	}
	var all []any
	for i := range nodes {
		all = append(all, &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("n", i), Annotations: map[string]string{BootIDKey: "b"}},
			Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
		})
	}
	_ = a.nodes.Replace(all, "")
	_ = a.agents.Replace(nil, "")
	return a
}

func TestALongRollingUpgradeCountsNoNode(t *testing.T) {
	a := agentlessCluster(t, 2)
	now := time.Now()
	for i := range 10 { // one agent is always missing, but never the same for long
		_ = a.agents.Replace([]any{&corev1.Pod{
			Spec:   corev1.PodSpec{NodeName: fmt.Sprint("n", i%2)},
			Status: corev1.PodStatus{Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}},
		}}, "")
		for range 2 {
			now = now.Add(agentPatience - time.Second)
			if a.check(now); a.Counts()[lost] != 0 || len(a.events.queue) != 0 {
				t.Fatalf("step %d: %v, %v", i, a.Counts(), a.events.queue)
			}
		}
	}
}

func TestNodesAreNotCountedFromAnOldList(t *testing.T) {
	a := agentlessCluster(t, 1)
	now := time.Now()
	a.check(now)
	a.watchErrors.add("pods", cluster.APIServerFails.On(cluster.Object{}, "down"))
	if a.check(now.Add(agentPatience)); a.Counts() != nil {
		t.Errorf("without the API server: %v", a.Counts())
	}
	a.watchErrors.clear("pods")
	if a.check(now.Add(2 * agentPatience)); a.Counts()[lost] != 0 {
		t.Errorf("right after its return: %v", a.Counts())
	}
}

func TestEachNodeGetsOneEventAnHourAndFewAtOnce(t *testing.T) {
	const nodes = maxNodeEvents + 5
	a := agentlessCluster(t, nodes)
	start := time.Now().Truncate(eventLifetime)
	for i, want := range []int{0, maxNodeEvents, nodes, nodes} {
		if a.check(start.Add(time.Duration(i) * agentPatience)); len(a.events.queue) != want {
			t.Errorf("check %d: %d events, want %d", i, len(a.events.queue), want)
		}
	}
	if a.check(start.Add(eventLifetime)); a.Counts()[lost] != nodes || len(a.events.queue) != nodes+maxNodeEvents {
		t.Errorf("an hour later: %v, and %d events", a.Counts(), len(a.events.queue))
	}
}
