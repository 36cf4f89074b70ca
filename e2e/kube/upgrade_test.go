package kube_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// No controller runs here, so the test writes the workloads' status.
func TestTheManualsUpgradeDependsOnlyOnTheGateways(t *testing.T) {
	page, err := os.ReadFile("../../docs/operations.md")
	must(t, err)
	_, section, _ := strings.Cut(string(page), "\n## Change a value\n")
	_, commands, _ := strings.Cut(section, "\nhelm ")
	commands, _, _ = strings.Cut(commands, "```")
	values := filepath.Join(t.TempDir(), "values.yaml")
	commands = strings.NewReplacer("$CHART", chartFolder, "values.yaml", values+" --timeout 10s", "--timeout 5m", "--timeout 2s").Replace(commands)
	helm, rollout, found := strings.Cut(commands, " &&\nkubectl ")
	if !found {
		t.Fatalf("the manual does not wait for the gateways: %s", commands)
	}
	get := func(workload, path string) string {
		out, err := server.Kubectl(context.WithoutCancel(t.Context()), "", "-n", namespace, "get", workload, "-o", "jsonpath={"+path+"}")
		must(t, err)
		return out
	}
	const gateways, agents = "statefulset/sallyport-gateway", "daemonset/sallyport-agent"
	setStatus := func(workload, fields string) {
		status := fmt.Sprintf(`[{"op": "replace", "path": "/status", "value": {"observedGeneration": %s, %s}}]`, get(workload, ".metadata.generation"), fields)
		kubectl(t, "", "-n", namespace, "patch", workload, "--subresource=status", "--type=json", "-p", status)
	}
	t.Cleanup(func() {
		kubectl(t, "", "-n", namespace, "delete", gateways, agents)
		must(t, install(context.Background()))
	})
	setStatus(agents, `"desiredNumberScheduled": 4, "currentNumberScheduled": 4, "updatedNumberScheduled": 4,
"numberMisscheduled": 0, "numberReady": 3, "numberAvailable": 3`)
	const healthy = `"replicas": 3, "readyReplicas": 3, "availableReplicas": 3, "updatedReplicas": 3, "currentRevision": "b", "updateRevision": "b"`
	const stopped = `"replicas": 3, "readyReplicas": 2, "availableReplicas": 2, "updatedReplicas": 1, "currentRevision": "b", "updateRevision": "c"`
	var marks []string
	for i, status := range []string{healthy, stopped, stopped, healthy, healthy} {
		must(t, os.WriteFile(values, fmt.Appendf(nil, "gateway: {vips: [192.0.2.10, 192.0.2.%d]}", 11+i), 0o600))
		_, err := server.Helm(t.Context(), strings.Fields(helm)...)
		must(t, err)
		setStatus(gateways, status)
		if _, err = server.Kubectl(t.Context(), "", strings.Fields(rollout)...); (err == nil) != (status == healthy) {
			t.Errorf("with the gateways' status %s, the upgrade gives: %v", status, err)
		}
		marks = append(marks, get(gateways, `.metadata.annotations.sallyport\.dev/stopped-since`))
	}
	if marks[0]+marks[1]+marks[4] != "" || marks[2] == "" || marks[3] != marks[2] {
		t.Errorf("the upgrades have noted %q as the revision at which the rollout stopped", marks)
	}
}

// Helm 4 and Flux take an object without a status for ready.
func TestANewRouteShowsThatNoGatewayHasSeenIt(t *testing.T) {
	admin(t)
	addRoute(t, "unseen", "192.0.2.99", "203.0.113.0/24")
	t.Cleanup(func() { kubectl(t, "", "delete", "egressroute", "unseen") })
	if out, err := server.Kubectl(t.Context(), "", "get", "egressroute", "unseen", "-o", "jsonpath={.status.observedGeneration}"); out != "-1" {
		t.Errorf("status.observedGeneration is %q: %v", out, err)
	}
}
