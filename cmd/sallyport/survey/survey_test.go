package survey

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/sallyport/sallyport/host/trace"
)

func TestOnlyADeadNodesGatewayGetsTheStepThatReplacesIt(t *testing.T) {
	cluster := &installation{statuses: map[string]string{"answers": "{}"}}
	for name, conditions := range map[string][2]corev1.ConditionStatus{
		"dead": {"False", "True"}, "orphan": {"False", "True"}, "answers": {"False", "True"}, "crashes": {"False", "False"}, "slow": {"True", "True"},
	} {
		pod := gatewayPod(name, "n3", conditions[0])
		pod.Status.Conditions = append(pod.Status.Conditions, corev1.PodCondition{Type: corev1.ContainersReady, Status: conditions[1]})
		m := memberOfPod(&pod)
		m.ask(t.Context(), time.Minute, cluster)
		if strings.Contains(m.Problem, "kubectl delete node n3") != (name == "dead") {
			t.Errorf("%s: %s", name, m.Problem)
		}
	}
}

func TestDoctorAndTraceExplainADeadNodeToo(t *testing.T) {
	pod := gatewayPod("dead", "n3", "False")
	pod.Status.Conditions = append(pod.Status.Conditions, corev1.PodCondition{Type: corev1.ContainersReady, Status: "True"})
	cluster := &installation{pods: []corev1.Pod{pod}}
	config := Config{Timeout: time.Minute}
	report, _ := Doctor(t.Context(), config, cluster, cluster)
	facts, _ := Trace(t.Context(), config, cluster, cluster, trace.Question{From: netip.MustParseAddr("203.0.113.9")})
	for _, said := range []string{fmt.Sprint(report.Silent), fmt.Sprint(facts.Silent)} {
		if !strings.Contains(said, "kubectl delete node n3") {
			t.Error(said)
		}
	}
}
