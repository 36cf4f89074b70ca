package kube_test

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"k8s.io/client-go/tools/clientcmd"

	"github.com/sallyport/sallyport/cluster/kube"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/cluster"
)

const startupTaint = "startup-taint.cluster-autoscaler.kubernetes.io/sallyport"

const strictValues = `
strict: true
readers: [{kind: User, name: developer}]
gateway: {vips: [192.0.2.10]}
agent:
  tolerations: [{key: team, value: shop, effect: NoSchedule}]
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchExpressions: [{key: pool, operator: NotIn, values: [gpu]}, {key: edge, operator: DoesNotExist}]
          - matchExpressions: [{key: cores, operator: Gt, values: ["8"]}]
          - matchFields: [{key: metadata.name, operator: In, values: [chosen]}]
`

// strictAPI is an API server with a strict release. The policies would disturb the tests on the shared one.
type strictAPI struct{ *cluster.APIServer }

func (s strictAPI) do(t *testing.T, input string, args ...string) string {
	t.Helper()
	out, err := s.Kubectl(t.Context(), input, args...)
	must(t, err)
	return out
}

// refusal waits until a policy refuses the command with the words, and returns the message.
func (s strictAPI) refusal(t *testing.T, words string, args ...string) (message string) {
	t.Helper()
	await.Until(t, func() error {
		_, err := s.Kubectl(t.Context(), "", append(args, "--dry-run=server")...)
		if message = fmt.Sprint(err); !strings.Contains(message, words) {
			return fmt.Errorf("%v is not refused with %q: %v", args, words, err)
		}
		return nil
	})
	return message
}

func TestStrict(t *testing.T) {
	s := strictAPI{cluster.TestAPIServer(t, cluster.MutatingPolicies...)}
	values := filepath.Join(t.TempDir(), "values.yaml")
	must(t, os.WriteFile(values, []byte(strictValues), 0o644))
	notes, err := s.Helm(t.Context(), "install", "sallyport", chartFolder, "-n", namespace, "--create-namespace", "-f", values)
	if err != nil || !strings.Contains(notes, "New nodes get the taint") {
		t.Fatalf("%v\n%s", err, notes)
	}
	s.do(t, "", "wait", "--for=condition=Established", "--timeout=1h", "crd/egressroutes.sallyport.dev")
	t.Run("only nodes that get an agent are tainted", s.taintsNewNodes)
	t.Run("an agent removes its own taint and nothing else", s.removesTheTaint)
	t.Run("the example policy protects objects in use", s.refusesDeletions)
	t.Run("readers only read", func(t *testing.T) {
		s.do(t, "", "get", "egressroutes", "--as=developer")
		s.refusal(t, "cannot delete", "delete", "egressroute", "any", "--as=developer")
	})
}

func (s strictAPI) taintsNewNodes(t *testing.T) {
	const linux = "kubernetes.io/os: linux, "
	nodes := []struct {
		name, labels, taint string
		want                int
	}{
		{"plain", linux, "", 1},
		{"windows", "kubernetes.io/os: windows", "", 0},
		{"virtual", linux + "type: virtual-kubelet", "", 0},
		{"gpu", linux + "pool: gpu", "", 0},
		{"small", linux + "edge: a, cores: '8'", "", 0},
		{"large", linux + "edge: a, cores: '16'", "", 1},
		{"chosen", linux + "pool: gpu", "", 1},
		{"tolerated", linux, "{key: team, value: shop, effect: NoSchedule}", 1},
		{"not-tolerated", linux, "{key: team, value: bank, effect: NoSchedule}", 0},
		{"from-karpenter", linux, "{key: karpenter.sh/unregistered, effect: NoExecute}", 1},
		{"from-a-template", linux, "{key: " + startupTaint + ", effect: NoSchedule}", 1},
	}
	var manifests strings.Builder
	for _, n := range nodes {
		fmt.Fprintf(&manifests, "---\n{apiVersion: v1, kind: Node, metadata: {name: %s, labels: {%s}}, spec: {taints: [%s]}}\n", n.name, n.labels, n.taint)
	}
	// An error in an expression would otherwise look like a node that gets no agent.
	s.do(t, "", "patch", "mutatingadmissionpolicy", "sallyport-new-nodes", "--type=merge", "-p", `{"spec":{"failurePolicy":"Fail"}}`)
	await.Until(t, func() error {
		taints := strings.Split(s.do(t, manifests.String(), "create", "-f-", "--dry-run=server", `-o=jsonpath={.spec.taints}{"\n"}`), "\n")
		for i, n := range nodes {
			if strings.Count(taints[i], startupTaint) != n.want {
				return fmt.Errorf("node %s has the taints %s", n.name, taints[i])
			}
		}
		return nil
	})
}

func (s strictAPI) removesTheTaint(t *testing.T) {
	const node = "---\n{apiVersion: v1, kind: Node, metadata: {name: %s, labels: {kubernetes.io/os: linux}}, spec: {taints: [{key: " + startupTaint + ", effect: NoSchedule}]}}\n"
	s.do(t, fmt.Sprintf(node+node, "own", "other"), "create", "-f-")
	s.do(t, "", "run", "agent", "-n", namespace, "--image=none", `--overrides={"spec":{"nodeName":"own","serviceAccountName":"sallyport-agent"}}`)
	config, err := clientcmd.LoadFromFile(s.Kubeconfig)
	must(t, err)
	config.AuthInfos["user"].Token = strings.TrimSpace(s.do(t, "", "create", "token", "sallyport-agent", "-n", namespace, "--bound-object-kind=Pod", "--bound-object-name=agent"))
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	must(t, clientcmd.WriteToFile(*config, kubeconfig))

	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	client, err := kube.Connect(kubeconfig, "test", slog.New(slog.DiscardHandler))
	must(t, err)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	follow := func(node string) *kube.StartupTaint {
		taint, err := kube.NewStartupTaint(client, node, startupTaint, log)
		must(t, err)
		running.Go(func() { taint.Run(t.Context()) })
		return taint
	}
	own := follow("own")
	s.refusal(t, "only its own node", "label", "nodes", "--all", "a=b", "--kubeconfig", kubeconfig)
	other := follow("other")
	other.Lift()
	await.True(t, "a problem about the refused patch", func() bool { return strings.Contains(fmt.Sprint(other.Problems()), "only its own node") })

	taints := func() string { return s.do(t, "", "get", "node", "own", "-o=jsonpath={.spec.taints[*].key}") }
	if !strings.Contains(taints(), startupTaint) {
		t.Fatal("the taint is gone before the rules are in place")
	}
	removed := func() bool { return taints() == "node.kubernetes.io/not-ready" }
	own.Lift()
	await.True(t, "the removal of the taint", removed)
	s.do(t, "", "taint", "node", "own", startupTaint+"=true:NoSchedule", startupTaint+":NoExecute")
	await.True(t, "the removal of the taint that has returned", removed)

	s.do(t, "", "label", "node", "own", "own=true") // the agent may list nodes, but not get one
	for _, change := range [][]string{{"label", "nodes", "a=b"}, {"annotate", "nodes", "a=b"}, {"taint", "nodes", "node.kubernetes.io/not-ready-"}} {
		s.refusal(t, "only remove its startup taint", append(change, "-l", "own", "--kubeconfig", kubeconfig)...)
	}
}

func (s strictAPI) refusesDeletions(t *testing.T) {
	s.do(t, "", "apply", "-f", "../../examples/deletion-policy.yml")
	const route = "---\n{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: %s}, spec: {vip: 192.0.2.10, namespaceSelector: {}, destinations: [{cidr: 203.0.113.0/24}]}}\n"
	s.do(t, fmt.Sprintf(route+route, "used", "unused")+"---\n{apiVersion: v1, kind: Namespace, metadata: {name: shop}}", "create", "-f-")
	s.do(t, "", "patch", "egressroute", "used", "--subresource=status", "--type=merge", "-p", `{"status":{"pods":2}}`)
	const advice = "first run: kubectl "
	for _, object := range []string{"egressroute/used", "crd/egressroutes.sallyport.dev", "namespace/" + namespace} {
		_, override, _ := strings.Cut(s.refusal(t, advice, "delete", object), advice)
		s.do(t, "", strings.Fields(override)...)
		s.do(t, "", "delete", object, "--dry-run=server")
	}
	s.do(t, "", "delete", "egressroute/unused", "namespace/shop", "--dry-run=server")
}

func TestStrictSaysWhatToDoWithoutMutatingPolicies(t *testing.T) {
	out, err := server.Helm(t.Context(), "upgrade", "sallyport", chartFolder, "-n", namespace, "--dry-run=server", "--set", "gateway.vips={192.0.2.10},strict=true")
	must(t, err)
	if strings.Contains(out, "kind: MutatingAdmissionPolicy") || !contains(out, "--register-with-taints", startupTaint+":NoSchedule", "--startup-taint="+startupTaint) {
		t.Errorf("the chart says:\n%s", out)
	}
}
