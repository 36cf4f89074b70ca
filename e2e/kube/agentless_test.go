package kube_test

import (
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/host/source/kube"
)

// addNode creates a Node with the boot ID b2. had is the boot ID that an agent has written, or "".
func (s policyAPI) addNode(t *testing.T, name, had, ready, spec string) {
	t.Helper()
	s.do(t, fmt.Sprintf(`{apiVersion: v1, kind: Node, metadata: {name: %s, annotations: {%s: %q}}, spec: {%s},
		status: {%s, conditions: [{type: Ready, status: %q}]}}`, name, kube.BootIDKey, had, spec, booted, ready), "create", "-f-")
}

// addAgent creates an agent's pod as its DaemonSet would.
func (s policyAPI) addAgent(t *testing.T, node, ready string) {
	t.Helper()
	s.do(t, fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: agent-%[1]s,
		labels: {app.kubernetes.io/name: sallyport, app.kubernetes.io/instance: sallyport, app.kubernetes.io/component: agent},
		ownerReferences: [{apiVersion: apps/v1, kind: DaemonSet, name: sallyport-agent, uid: u, controller: true}]},
		spec: {nodeName: %[1]s, containers: [{name: c, image: none}]}}`, node), "create", "-n", namespace, "-f-")
	s.setAgent(t, node, ready)
}

func (s policyAPI) setAgent(t *testing.T, node, ready string) {
	t.Helper()
	s.do(t, "", "patch", "pod", "agent-"+node, "-n", namespace, "--subresource=status", "--type=merge", "-p",
		`{"status":{"conditions":[{"type":"Ready","status":"`+ready+`"}]}}`)
}

// status returns the problems of `kubectl sallyport status`, or its error. user is as in --as, and may be "".
func (s policyAPI) status(t *testing.T, user string) string {
	t.Helper()
	client, err := kube.Connect(impersonate(t, s.Kubeconfig, user), "test", slog.New(slog.DiscardHandler))
	must(t, err)
	config := survey.Config{Selector: "app.kubernetes.io/name=sallyport"}
	o, err := survey.FetchOverview(t.Context(), config, client, nil) // no pod has a port to ask
	return fmt.Sprint(o.Problems, err)
}

func (s policyAPI) statusSays(t *testing.T, want bool, parts ...string) {
	t.Helper()
	await.Until(t, func() error {
		if got := s.status(t, ""); contains(got, parts...) != want {
			return fmt.Errorf("want %q: %t, got %s", parts, want, got)
		}
		return nil
	})
}

func TestNodesWithoutAnAgentAreReported(t *testing.T) {
	s := policyAPI{cluster.TestAPIServer(t)}
	_, err := s.Helm(t.Context(), "install", "sallyport", chartFolder, "-n", namespace, "--create-namespace",
		"--set", "gateway.vips={192.0.2.10},image.repository=r,image.tag=t,agent.cni.binDir=/usr/cni")
	must(t, err)
	s.do(t, "", "wait", "--for=condition=Established", "--timeout=1h", "crd/egressroutes.sallyport.dev")
	s.addNode(t, "abandoned", "b2", "True", "")
	s.addNode(t, "crashing", "b2", "True", "")
	s.addNode(t, "dead", "b1", "Unknown", "")
	s.addNode(t, "drained", "b2", "True", "unschedulable: true")
	s.addNode(t, "healthy", "b2", "True", "")
	s.addNode(t, "excluded", "", "True", "")
	s.addNode(t, "new", "", "True", "")
	s.do(t, "", "taint", "node", "excluded", notReady+"-")
	s.do(t, "", "label", "node", "new", "kubernetes.io/os=linux")
	for node, ready := range map[string]string{"crashing": "False", "dead": "False", "drained": "False", "healthy": "True"} {
		s.addAgent(t, node, ready)
	}
	t.Run("by the gateways", s.gatewaysCountNodes)

	const cleanup = "debug node/abandoned --attach --profile=sysadmin --image=r:t -- sallyport cleanup"
	s.statusSays(t, true, "without an agent on node abandoned, where", cleanup, "--cni-bin-dir /host/usr/cni")
	s.statusSays(t, true, "node new gets no new pods for up to five minutes", "kubectl taint node new "+notReady+":NoSchedule-")

	const skipped = "does not enforce the admission policy sallyport-new-nodes"
	s.do(t, fmt.Sprintf(anyRoute, "closed", true), "create", "-f-")
	s.holds(t, true, "new", notReady)
	s.statusSays(t, true, "node new gets no new pods until its agent has rules")
	s.statusSays(t, false, skipped)
	s.do(t, "", "annotate", "node", "new", "sallyport.dev/probe=") // only a dry run is a probe
	s.do(t, "", "annotate", "node", "new", "sallyport.dev/probe-")
	s.do(t, "", "patch", "validatingadmissionpolicy", "sallyport-new-nodes", "--type=merge", "-p",
		`{"spec":{"paramKind":{"kind":"Lost"}}}`)
	s.statusSays(t, true, skipped)

	s.do(t, "", "create", "clusterrole", "look", "--verb=get,list", "--resource=pods,nodes,validatingadmissionpolicies")
	s.do(t, "", "create", "clusterrolebinding", "look", "--clusterrole=look", "--user=guest", "--user=reader")
	s.do(t, "", "create", "clusterrolebinding", "routes", "--clusterrole=sallyport-gateway", "--user=reader")
	await.True(t, "a status that continues without the routes", func() bool {
		return contains(s.status(t, "guest"), "permission to list egressroutes", "node new gets no new pods until")
	})
	await.True(t, "a status that claims nothing without a probe", func() bool {
		got := s.status(t, "reader")
		return strings.Contains(got, "node new") && !strings.Contains(got, "egressroutes") && !strings.Contains(got, skipped)
	})

	// The agent's pod of a dead node outlives an uninstall.
	_, err = s.Helm(t.Context(), "uninstall", "sallyport", "-n", namespace, "--no-hooks")
	must(t, err)
	s.do(t, "", "delete", "pods", "--all", "-n", namespace, "--grace-period=1", "--wait=false")
	s.statusSays(t, true, "Sallyport is not installed", "on node abandoned, crashing, dead, drained, healthy, where", cleanup)
	s.do(t, "", "delete", "crd", "egressroutes.sallyport.dev")
	s.statusSays(t, true, "on node abandoned, crashing", "--image=IMAGE")
}

func (s policyAPI) gatewaysCountNodes(t *testing.T) {
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	client, err := kube.Connect(impersonate(t, s.Kubeconfig, gatewayAccount), "test", slog.New(slog.DiscardHandler))
	must(t, err)
	args := s.do(t, "", "get", "statefulset", "sallyport-gateway", "-n", namespace, "-o=jsonpath={..args[*]}")
	_, args, _ = strings.Cut(args, "--agent-pods=")
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	var gateways []*kube.Agentless
	for _, node := range []string{"a", "b"} {
		events := kube.NewEvents(client, "gateway", node, log)
		g, err := kube.NewAgentless(client, strings.Fields(args)[0], events)
		must(t, err)
		g.Patience = 200 * time.Millisecond
		running.Go(func() { events.Run(t.Context()) })
		running.Go(func() { g.Run(t.Context()) })
		gateways = append(gateways, g)
	}
	counts := func(want map[string]int) {
		t.Helper()
		for _, g := range gateways {
			await.Until(t, func() error {
				if got := g.Counts(); !maps.Equal(got, want) {
					return fmt.Errorf("got %v, want %v", got, want)
				}
				return nil
			})
		}
	}
	counts(map[string]int{"waiting": 1, "lost": 2})
	for node, reason := range map[string]string{"abandoned": "AgentLost", "crashing": "AgentLost", "new": "WaitsForSallyportAgent"} {
		await.True(t, "an event of "+node, func() bool { return strings.Contains(s.do(t, "", "describe", "node", node), reason) })
	}
	s.setAgent(t, "crashing", "True")
	counts(map[string]int{"waiting": 1, "lost": 1})
}
