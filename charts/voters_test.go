package charts_test

import (
	"fmt"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

func TestTheChartLeadsThroughAChangeOfTheVoters(t *testing.T) {
	const (
		three   = "gateway.replicas=3"
		growing = "gateway.replicas=5,gateway.previousReplicas=3"
		five    = "gateway.replicas=5"
		back    = "gateway.replicas=3,gateway.previousReplicas=5"
		passes  = "<nil>"
	)
	rolled := func(updated, pods int) func(*unstructured.Unstructured) {
		return func(u *unstructured.Unstructured) {
			u.Object["status"] = map[string]any{"replicas": pods, "readyReplicas": pods, "updatedReplicas": updated}
		}
	}
	for _, c := range []struct {
		from     string
		state    func(*unstructured.Unstructured)
		to, want string
	}{
		{three, rolled(3, 3), five, "upgrade with " + growing},
		{three, rolled(3, 3), growing, passes},
		{three, rolled(3, 3), back, "not changing from 5"},
		{three, rolled(2, 3), "gateway.timing=wan", passes},
		{growing, rolled(4, 5), five, "before the last rollout has finished"},
		{growing, rolled(5, 5), five, passes},
		{growing, rolled(4, 5), three, "reverse it with " + back},
		{growing, rolled(4, 5), back, passes},
	} {
		_, err := rendering(t, "--dry-run=server", "--kubeconfig", runningAs(t, c.state, "--set", c.from), "--set", c.to)
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("from %s to %s: %v, want %q", c.from, c.to, err, c.want)
		}
	}
}
