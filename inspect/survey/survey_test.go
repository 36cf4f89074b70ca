package survey

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

func TestOnlyADeadNodesGatewayGetsTheStepThatReplacesIt(t *testing.T) {
	cluster := &installation{statuses: map[string]string{"answers": "{}"}}
	for name, conditions := range map[string][2]corev1.ConditionStatus{
		"dead": {"False", "True"}, "orphan": {"False", "True"}, "answers": {"False", "True"}, "crashes": {"False", "False"}, "slow": {"True", "True"},
	} {
		pod := gatewayPod(name, "n3", conditions[0])
		pod.Status.Conditions = append(pod.Status.Conditions, corev1.PodCondition{Type: corev1.ContainersReady, Status: conditions[1]})
		m := member(&pod)
		m.ask(t.Context(), time.Minute, cluster)
		if strings.Contains(m.Problem, "kubectl delete node n3") != (name == "dead") {
			t.Errorf("%s: %s", name, m.Problem)
		}
	}
}
