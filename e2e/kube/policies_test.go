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

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/host/source/kube"
)

const startupTaint = "startup-taint.cluster-autoscaler.kubernetes.io/sallyport"

const policyValues = `
readers: [{kind: User, name: developer}]
gateway: {vips: [192.0.2.10, "2001:db8::10-2001:db8::11", "198.51.100.10,via=192.0.2.20@eth0,block=198.19.0.0/24"]}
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

// policyAPI is an API server of its own, because these tests change the release and its policies.
type policyAPI struct{ *cluster.APIServer }

func (s policyAPI) do(t *testing.T, input string, args ...string) string {
	t.Helper()
	out, err := s.Kubectl(t.Context(), input, args...)
	must(t, err)
	return out
}

// refusal waits until a policy refuses the command with the words, and returns the message.
func (s policyAPI) refusal(t *testing.T, words string, args ...string) (message string) {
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

func TestAdmissionPolicies(t *testing.T) {
	s := policyAPI{cluster.TestAPIServer(t)}
	values := filepath.Join(t.TempDir(), "values.yaml")
	must(t, os.WriteFile(values, []byte(policyValues), 0o644))
	_, err := s.Helm(t.Context(), "install", "sallyport", chartFolder, "-n", namespace, "--create-namespace", "-f", values)
	must(t, err)
	s.do(t, "", "wait", "--for=condition=Established", "--timeout=1h", "crd/egressroutes.sallyport.dev")
	t.Run("only nodes that get an agent are held", s.holdsNewNodes)
	t.Run("only a fail-closed route holds nodes", s.needsAFailClosedRoute)
	t.Run("an agent releases its own node and changes nothing else", s.releasesItsNode)
	t.Run("the example policy protects objects in use", s.refusesDeletions)
	t.Run("a pod with hostNetwork cannot name a route", s.refusesHostNetwork)
	t.Run("a Service gets no VIP and no node port past its route", s.guardsServices)
	t.Run("readers only read", func(t *testing.T) {
		s.do(t, "", "get", "egressroutes", "--as=developer")
		s.refusal(t, "cannot delete", "delete", "egressroute", "any", "--as=developer")
	})
	t.Run("a policy without its agents holds no node", s.letsGoWithoutAgents)
}

const (
	notReady = "node.kubernetes.io/not-ready"
	booted   = "nodeInfo: {bootID: b2}"
	anyRoute = `{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: %s},
		spec: {failClosed: %t, vip: 192.0.2.10, namespaceSelector: {}, destinations: [{cidr: 203.0.113.0/24}]}}`
)

// holds waits until the policy refuses, or allows, the removal of a node's taint.
func (s policyAPI) holds(t *testing.T, want bool, node, taint string) {
	t.Helper()
	await.Until(t, func() error {
		_, err := s.Kubectl(t.Context(), "", "taint", "node", node, taint+"-", "--dry-run=server")
		if (err != nil) != want || (want && !strings.Contains(err.Error(), "until its Sallyport agent has rules")) {
			return fmt.Errorf("node %s: want %s held: %t, got %v", node, taint, want, err)
		}
		return nil
	})
}

func (s policyAPI) holdsNewNodes(t *testing.T) {
	const linux = "labels: {kubernetes.io/os: linux"
	nodes := []struct {
		name, metadata, taint, status string
		held                          bool
	}{
		{"plain", linux + "}", "", booted, true},
		{"released", linux + "}, annotations: {sallyport.dev/boot-id: b2}", "", booted, false},
		{"rebooted", linux + "}, annotations: {sallyport.dev/boot-id: b1}", "{key: " + notReady + ", effect: NoExecute}", booted, true},
		{"unreported", linux + "}", "", "", true},
		{"without-a-kernel", linux + "}", "", "conditions: [{type: Ready, status: 'True'}]", false},
		{"windows", "labels: {kubernetes.io/os: windows}", "", booted, false},
		{"virtual", linux + ", type: virtual-kubelet}", "", booted, false},
		{"gpu", linux + ", pool: gpu}", "", booted, false},
		{"small", linux + ", edge: a, cores: '8'}", "", booted, false},
		{"large", linux + ", edge: a, cores: '16'}", "", booted, true},
		{"chosen", linux + ", pool: gpu}", "", booted, true},
		{"tolerated", linux + "}", "{key: team, value: shop, effect: NoSchedule}", booted, true},
		{"not-tolerated", linux + "}", "{key: team, value: bank, effect: NoSchedule}", booted, false},
		{"not-from-kubernetes", linux + "}", "{key: node.kubernetes.io/role, effect: NoSchedule}", booted, false},
		{"from-karpenter", linux + "}", "{key: karpenter.sh/unregistered, effect: NoExecute}", booted, true},
		{"from-a-template", linux + "}", "{key: " + startupTaint + ", effect: NoSchedule}", booted, true},
	}
	var manifests strings.Builder
	for _, n := range nodes { // the API server adds the taint notReady
		fmt.Fprintf(&manifests, "---\n{apiVersion: v1, kind: Node, metadata: {name: %s, %s}, spec: {taints: [%s]}, status: {%s}}\n", n.name, n.metadata, n.taint, n.status)
	}
	s.do(t, fmt.Sprintf(anyRoute, "closed", true), "create", "-f-")
	// An error in an expression would otherwise look like a node that gets no agent.
	s.do(t, "", "patch", "validatingadmissionpolicy", "sallyport-new-nodes", "--type=merge", "-p", `{"spec":{"failurePolicy":"Fail"}}`)
	s.do(t, manifests.String(), "create", "-f-")
	for _, n := range nodes {
		s.holds(t, n.held, n.name, notReady+":NoSchedule")
	}
	s.holds(t, false, "rebooted", notReady+":NoExecute")
	s.do(t, "", "taint", "node", "rebooted", "node.kubernetes.io/unreachable:NoSchedule", notReady+"-")
	s.holds(t, true, "rebooted", "node.kubernetes.io/unreachable")

	const tolerations = `-o=jsonpath={range .spec.template.spec.tolerations[*]}{.key}:{.effect} {end}`
	if got := s.do(t, "", "get", "daemonset", "sallyport-agent", "-n", namespace, tolerations); !contains(got, "team:", notReady+":NoSchedule", "unreachable:NoSchedule", startupTaint) {
		t.Errorf("the agents tolerate only %s", got)
	}
}

func (s policyAPI) needsAFailClosedRoute(t *testing.T) {
	s.do(t, "", "delete", "egressroute", "closed")
	s.holds(t, false, "plain", notReady)
	// An upgrade from 0.8.0 changes the policy before its binding.
	binding := []string{"patch", "validatingadmissionpolicybinding", "sallyport-new-nodes", "--type=merge", "-p"}
	s.do(t, "", append(binding, `{"spec":{"paramRef":null}}`)...)
	s.holds(t, true, "plain", notReady)
	s.do(t, fmt.Sprintf(anyRoute, "open", false), "create", "-f-")
	s.do(t, "", append(binding, `{"spec":{"paramRef":{"selector":{},"parameterNotFoundAction":"Allow"}}}`)...)
	s.holds(t, false, "plain", notReady)
	s.do(t, "", "patch", "egressroute", "open", "--type=merge", "-p", `{"spec":{"failClosed":null}}`)
	s.holds(t, true, "plain", notReady)
}

// The deletion of the namespace removes the agents, and leaves the policy.
func (s policyAPI) letsGoWithoutAgents(t *testing.T) {
	objects, err := s.Helm(t.Context(), "template", "sallyport", chartFolder, "-n", namespace, "--no-hooks", "--kube-version=1.31",
		"--set", "gateway.vips={192.0.2.10},gossip.existingSecret=theirs,crds.install=false")
	must(t, err)
	s.do(t, objects, "apply", "-f-")
	s.holds(t, true, "plain", notReady)
	s.do(t, "", "delete", "rolebindings", "--all", "-n", namespace) // as the deletion of the namespace does
	s.holds(t, false, "plain", notReady)
}

func (s policyAPI) releasesItsNode(t *testing.T) {
	const node = "---\n{apiVersion: v1, kind: Node, metadata: {name: %s, labels: {kubernetes.io/os: linux}}, spec: {taints: [{key: " + startupTaint +
		", effect: NoSchedule}]}, status: {" + booted + "}}\n"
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
		taint, err := kube.NewStartupTaint(client, node, startupTaint, true, log)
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
	s.holds(t, true, "own", notReady)
	removed := func() bool { return taints() == notReady }
	own.Lift()
	await.True(t, "the removal of the taint", removed)
	s.do(t, "", "taint", "node", "own", startupTaint+"=true:NoSchedule", startupTaint+":NoExecute")
	await.True(t, "the removal of the taint that has returned", removed)
	s.holds(t, false, "own", notReady)
	s.do(t, "", "patch", "node", "own", "--subresource=status", "--type=merge", "-p", `{"status":{"nodeInfo":{"bootID":"b3"}}}`)
	s.holds(t, false, "own", notReady)
	s.do(t, "", "annotate", "node", "own", "theirs=a")

	s.do(t, "", "label", "node", "own", "own=true") // the agent may list nodes, but not get one
	for _, change := range [][]string{{"label", "nodes", "a=b"}, {"annotate", "nodes", "a=b"}, {"annotate", "nodes", "theirs-"}, {"taint", "nodes", notReady + "-"}} {
		s.refusal(t, "only remove its startup taint", append(change, "-l", "own", "--kubeconfig", kubeconfig)...)
	}
}

func (s policyAPI) refusesDeletions(t *testing.T) {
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

func (s policyAPI) refusesHostNetwork(t *testing.T) {
	const (
		routes  = "sallyport.dev/egress-routes="
		onHost  = `--overrides={"spec":{"hostNetwork":true}}`
		refused = "would use its node's IP"
	)
	s.do(t, "", "annotate", "namespace", "default", routes+"payments")
	s.do(t, "", "run", "exporter", "--image=none", onHost)
	s.do(t, "", "run", "opted-out", "--image=none", onHost, "--annotations", routes)
	s.do(t, "", "run", "ordinary", "--image=none", "--annotations", routes+"payments")
	s.refusal(t, refused, "run", "new", "--image=none", onHost, "--annotations", routes+"payments")
	s.refusal(t, refused, "annotate", "pod", "exporter", routes+"payments")

	binding := s.do(t, "", "get", "validatingadmissionpolicybinding", "sallyport-host-network", "-o=json")
	s.do(t, binding, "delete", "-f-")
	await.Until(t, func() error {
		_, err := s.Kubectl(t.Context(), "", "run", "older", "--image=none", onHost, "--annotations", routes+"payments")
		return err
	})
	s.do(t, binding, "create", "-f-")
	s.refusal(t, refused, "annotate", "--overwrite", "pod", "older", routes+"other")
	s.do(t, "", "label", "pod", "older", "still=editable")
}

func (s policyAPI) guardsServices(t *testing.T) {
	const (
		callback = "type: LoadBalancer, loadBalancerClass: sallyport.dev/vip"
		isVIP    = "is an address of Sallyport's gateways"
		opens    = "node ports would bypass"
	)
	service := func(spec string) string {
		file := filepath.Join(t.TempDir(), "service.yaml")
		must(t, os.WriteFile(file, []byte("---\n{apiVersion: v1, kind: Service, metadata: {name: hooks}, spec: {ports: [{name: a, port: 443}], "+spec+"}}"), 0o644))
		return file
	}
	for spec, words := range map[string]string{
		"externalIPs: [192.0.2.99, 192.0.2.10]":                                        "192.0.2.10 " + isVIP,
		"externalIPs: [192.0.2.20]":                                                    isVIP,
		"type: LoadBalancer, loadBalancerIP: '2001:db8:0::11'":                         isVIP,
		callback + ", allocateLoadBalancerNodePorts: false, externalIPs: [192.0.2.10]": isVIP,
		callback: opens,
	} {
		s.refusal(t, words, "create", "-f", service(spec))
	}
	for _, spec := range []string{
		"externalIPs: [192.0.2.99, '2001:db8::12', 198.19.0.7]",
		"type: NodePort",
		"type: LoadBalancer, loadBalancerClass: example.com/other",
		callback + ", allocateLoadBalancerNodePorts: false, loadBalancerIP: 192.0.2.10",
	} {
		s.do(t, "", "create", "--dry-run=server", "-f", service(spec))
	}

	s.do(t, `---
{apiVersion: v1, kind: Service, metadata: {name: named, annotations: {kube-vip.io/loadbalancerIPs: cafe.de}},
 spec: {type: LoadBalancer, ports: [{port: 443}]}}`, "create", "--dry-run=server", "-f-")

	binding := s.do(t, "", "get", "validatingadmissionpolicybinding", "sallyport-services", "-o=json")
	s.do(t, binding, "delete", "-f-")
	older := service(callback + ", externalIPs: [192.0.2.10]")
	await.Until(t, func() error {
		_, err := s.Kubectl(t.Context(), "", "create", "-f", older)
		return err
	})
	s.do(t, binding, "create", "-f-")
	s.refusal(t, opens, "patch", "service", "hooks", "-p", `{"spec":{"ports":[{"name":"b","port":80}]}}`)
	s.do(t, "", "label", "service", "hooks", "still=editable")
	s.do(t, "", "patch", "service", "hooks", "--type=merge", "-p", `{"spec":{"allocateLoadBalancerNodePorts":false,"ports":[{"port":443}]}}`)
	if port := s.do(t, "", "get", "service", "hooks", "-o=jsonpath={.spec.ports[*].nodePort}"); strings.TrimSpace(port) != "" {
		t.Errorf("the advice leaves the node port %s", port)
	}
}
