package survey

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// forwardingAgents has the answer for each path. The agent "dead" hangs.
type forwardingAgents map[string]string

func (f forwardingAgents) Get(ctx context.Context, _, pod string, _ int, path string) ([]byte, error) {
	if pod == "dead" {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if answer, has := f[path]; has {
		return []byte(answer), nil
	}
	return nil, errors.New("refused")
}

func TestOutsideGatewaysAreAskedThroughAnAgentThatAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pods := []corev1.Pod{gatewayPod("dead", "n1", "True"), gatewayPod("alive", "n2", "True")}
		for _, p := range pods {
			p.Labels[componentLabel] = "agent"
			p.Spec.Containers[0].Env = []corev1.EnvVar{{Name: outsideVariable, Value: "good=192.0.2.1,good=2001:db8::1,unready=192.0.2.2,down=192.0.2.3"}}
		}
		members := outsideMembers(pods)
		Config{Timeout: 5 * time.Second}.askAll(t.Context(), members, forwardingAgents{
			"/outside/good/status": `{"live": true}`, "/outside/good/readyz": "ok", "/outside/unready/status": `{"live": true}`,
		})
		want := map[string]string{"unready": "is not ready: through the agent on n2: refused", "down": "does not answer: through the agent on n2: refused"}
		if len(members) != 3 {
			t.Fatalf("got %+v", members)
		}
		for _, m := range members {
			if m.Problem != want[m.Node] || m.Ready != (m.Node == "good") {
				t.Errorf("%s: ready is %t, and the problem is %q", m.Node, m.Ready, m.Problem)
			}
			if _, err := m.Dial(t.Context(), nil); !strings.Contains(fmt.Sprint(err), "run the command on its host") {
				t.Errorf("an order for %s: %v", m.Node, err)
			}
		}
	})
}

func TestDoctorMissesNoAgentOnAnOutsideHost(t *testing.T) {
	answers := forwardingAgents{"ssh://gw1 127.0.0.1:9871": `{"program": "gateway", "outside": true}`, "ssh://n1 127.0.0.1:9871": `{"program": "gateway"}`}
	var targets []*doctorTarget
	for _, e := range endpoints([]string{"ssh://gw1", "ssh://n1"}) {
		targets = append(targets, &doctorTarget{where: e.String(), at: e, get: func(ctx context.Context) ([]byte, error) { return answers.Get(ctx, "", "", 0, e.String()) }})
	}
	if silent := examine(t.Context(), Config{Timeout: time.Minute}, targets).Silent; len(silent) != 1 || silent[0].Where != "ssh://n1 127.0.0.1:9872" {
		t.Errorf("the silent programs are %v, want only the agent of n1", silent)
	}
}
