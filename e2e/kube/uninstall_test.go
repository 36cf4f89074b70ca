package kube_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/tools/clientcmd"

	"github.com/sallyport/sallyport/cmd/sallyport/uninstall"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/host/source/kube"
)

// leaving is a release in a namespace of its own, whose DaemonSets no controller follows.
type leaving struct {
	t         *testing.T
	namespace string
	log       bytes.Buffer
}

func newLeaving(t *testing.T, desired int) *leaving {
	l := &leaving{t: t, namespace: strings.ToLower(t.Name())}
	workload := func(kind, name string) {
		l.do(fmt.Sprintf(`{apiVersion: apps/v1, kind: %s, metadata: {name: %s}, spec: {serviceName: s, selector: {matchLabels: {app: %s}},
			template: {metadata: {labels: {app: %s}}, spec: {containers: [{name: c, image: none}]}}}}`, kind, name, name, name), "create", "--validate=false", "-f", "-")
	}
	l.do("", "create", "namespace", l.namespace)
	t.Cleanup(func() { l.do("", "delete", "namespace", l.namespace, "--wait=false") })
	workload("StatefulSet", "gateway")
	workload("DaemonSet", "agent")
	workload("DaemonSet", "cleanup")
	l.do("", "patch", "daemonset", "cleanup", "--subresource=status", "--type=merge", "-p",
		fmt.Sprintf(`{"status":{"observedGeneration":1,"desiredNumberScheduled":%d,"currentNumberScheduled":0,"numberMisscheduled":0,"numberReady":0}}`, desired))
	return l
}

func (l *leaving) do(input string, args ...string) string {
	l.t.Helper()
	out, err := server.Kubectl(context.Background(), input, append([]string{"-n", l.namespace}, args...)...)
	if err != nil {
		l.t.Fatal(err)
	}
	return out
}

// pod makes the cleaning pod of a node, and gives it a status.
func (l *leaving) pod(node, status string) {
	l.t.Helper()
	l.do(fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: cleanup-%s, labels: {app: cleanup}}, spec: {containers: [{name: c, image: none}],
		affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [%s]}]}]}}}}}`,
		node, node), "create", "-f", "-")
	l.status(node, status)
}

func (l *leaving) status(node, status string) {
	l.t.Helper()
	l.do("", "patch", "pod", "cleanup-"+node, "--subresource=status", "--type=merge", "-p", `{"status":`+status+`}`)
}

// node makes a Node that is ready or not.
func (l *leaving) node(name, ready string) {
	l.t.Helper()
	l.do(fmt.Sprintf(`{apiVersion: v1, kind: Node, metadata: {name: %s}}`, name), "create", "-f", "-")
	l.t.Cleanup(func() { l.do("", "delete", "node", name, "--wait=false") })
	l.do("", "patch", "node", name, "--subresource=status", "--type=merge", "-p",
		`{"status":{"nodeInfo":{"bootID":"b"},"conditions":[{"type":"Ready","status":"`+ready+`"}]}}`)
}

func (l *leaving) run(timeout, absentAfter time.Duration) error {
	l.t.Helper()
	config, err := clientcmd.BuildConfigFromFlags("", server.Kubeconfig)
	if err != nil {
		l.t.Fatal(err)
	}
	u, err := uninstall.New(config, uninstall.Config{
		Namespace: l.namespace, Gateway: "gateway", Agent: "agent", Cleanup: "cleanup", OutsideBinding: l.namespace, ReleaseNodes: true,
		Timeout: timeout, AbsentAfter: absentAfter, Interval: 20 * time.Millisecond,
	}, slog.New(slog.NewTextHandler(&l.log, nil)))
	if err != nil {
		l.t.Fatal(err)
	}
	return u.Run(l.t.Context())
}

// fails has an uninstall that cannot end say what keeps it, at an attempt for which there was time enough.
func (l *leaving) fails(want ...string) {
	l.t.Helper()
	timeout := time.Second / 2
	await.Until(l.t, func() error {
		timeout *= 2
		err := l.run(timeout, time.Millisecond)
		if err == nil {
			l.t.Fatal("was content")
		}
		if !contains(err.Error(), want...) {
			return fmt.Errorf("the message has not all of %q: %w", want, err)
		}
		return nil
	})
}

const (
	cleanNode = `{"conditions":[{"type":"Ready","status":"True"}]}`
	dirtyNode = `{"initContainerStatuses":[{"name":"cleanup","image":"i","imageID":"i","ready":false,"restartCount":3,
		"state":{"waiting":{"reason":"CrashLoopBackOff"}},"lastState":{"terminated":{"exitCode":1,"message":"sallyport: remove nftables rules: busy"}}}]}`
	noRoom = `{"conditions":[{"type":"PodScheduled","status":"False","reason":"Unschedulable","message":"1 node(s) didn't have free ports"}]}`
)

func TestUninstallWaitsUntilEveryNodeIsClean(t *testing.T) {
	l := newLeaving(t, 2)
	l.node("clean-a", "True")
	l.node("clean-b", "True")
	l.pod("clean-a", cleanNode)
	l.pod("clean-b", noRoom)
	done := make(chan error, 1)
	go func() { done <- l.run(await.Limit, time.Millisecond) }()
	l.do("", "wait", "--for=delete", "statefulset/gateway", "daemonset/agent", "--timeout=1h")
	select {
	case err := <-done:
		t.Fatalf("did not wait for the second node: %v", err)
	default:
	}
	l.status("clean-b", cleanNode)
	if err := await.From(t, done); err != nil {
		t.Fatal(err)
	}
	if left := l.do("", "get", "daemonset", "-o", "name"); left != "daemonset.apps/cleanup\n" {
		t.Errorf("left: %s", left)
	}
}

func TestUninstallNamesAndLeavesANodeThatIsNotReady(t *testing.T) {
	l := newLeaving(t, 3)
	l.node("absent-a", "True")
	l.node("absent-b", "Unknown")
	l.pod("absent-a", cleanNode)
	l.pod("absent-b", `{}`)
	l.pod("absent-c", `{}`)    // its Node is gone
	l.node("absent-d", "True") // it gets no cleanup pod
	nodes := []string{"node/absent-a", "node/absent-b", "node/absent-d"}
	l.do("", append(append([]string{"annotate"}, nodes...), kube.BootIDKey+"=b")...)
	if err := l.run(await.Limit, time.Millisecond); err != nil {
		t.Fatal(err)
	}
	for _, node := range []string{"absent-b", "absent-c", "absent-d"} {
		if !strings.Contains(l.log.String(), "not ready and was skipped") || !strings.Contains(l.log.String(), "node="+node) {
			t.Errorf("does not name %s:\n%s", node, l.log.String())
		}
	}
	const annotations = `-o=jsonpath={range .items[*]}{.metadata.annotations.sallyport\.dev/boot-id},{end}`
	if got := l.do("", append([]string{"get", annotations}, nodes...)...); got != ",b,b," {
		t.Errorf("only the clean node should lose its annotation: %s", got)
	}
}

func TestUninstallSaysWhatKeepsANode(t *testing.T) {
	l := newLeaving(t, 3)
	for _, node := range []string{"kept-a", "kept-b", "kept-c"} {
		l.node(node, "True")
	}
	l.pod("kept-a", cleanNode)
	l.pod("kept-b", dirtyNode)
	l.pod("kept-c", noRoom)
	l.fails("2 nodes are not clean", "node kept-b: cleanup failed: sallyport: remove nftables rules: busy", "node kept-c:", "didn't have free ports")
}

func TestUninstallOfNoNodeIsAMistake(t *testing.T) {
	l := newLeaving(t, 0)
	if err := l.run(await.Limit, time.Hour); err == nil || !strings.HasSuffix(err.Error(), "correct uninstall.nodeSelector and uninstall.affinity") {
		t.Errorf("want the cause without a timeout, got %v", err)
	}
	l.do("", "get", "statefulset/gateway", "daemonset/agent") // the traffic goes on
}

// Services would say for ever that they answer at a VIP that nobody holds.
func TestAnUninstallTakesTheVIPsFromServices(t *testing.T) {
	addService(t, "hooks", 443)
	kubectl(t, "{apiVersion: v1, kind: Service, metadata: {name: others}, spec: {type: LoadBalancer, loadBalancerClass: example.com/other, ports: [{port: 443}]}}", "apply", "-f", "-")
	t.Cleanup(func() { kubectl(t, "", "delete", "service", "others") })
	for _, name := range []string{"hooks", "others"} {
		kubectl(t, "", "patch", "service", name, "--subresource=status", "--type=merge", "-p", `{"status":{"loadBalancer":{"ingress":[{"ip":"192.0.2.10"}]}}}`)
	}
	l := newLeaving(t, 1)
	l.pod("clean-a", cleanNode)
	if err := l.run(await.Limit, time.Hour); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"hooks": "", "others": "192.0.2.10 VIP"} {
		if at, _, _ := service(t, name); at != want {
			t.Errorf("Service %s answers at %q, want %q", name, at, want)
		}
	}
}

func TestUninstallEndsReadyEvenIfANodeStaysDirty(t *testing.T) {
	l := newLeaving(t, 1)
	l.node("half-b", "True")
	l.pod("half-b", dirtyNode)
	l.do("", "create", "clusterrolebinding", l.namespace, "--clusterrole=view", "--user=outside")
	l.do("{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: kept}, spec: {vip: 192.0.2.10, namespaceSelector: {}, destinations: [{cidr: 203.0.113.0/24}]}}", "create", "-f-")
	t.Cleanup(func() { l.do("", "delete", "egressroute", "kept") })
	const condition = `{"type":%q,"status":"True","reason":"Yes","message":"","lastTransitionTime":"2020-01-01T00:00:00Z"}`
	l.do("", "patch", "egressroute", "kept", "--subresource=status", "--type=merge", "-p",
		fmt.Sprintf(`{"status":{"holder":"n1","pods":2,"conditions":[`+condition+","+condition+"]}}", "Foreign", "Ready"))
	await.Until(t, func() error {
		l.fails("node half-b")
		const want = "0 Foreign=True Ready=False Programmed=False"
		if got := l.do("", "get", "egressroute", "kept", "-o=jsonpath={.status.holder}{.status.pods}{range .status.conditions[*]} {.type}={.status}{end}"); got != want {
			return fmt.Errorf("the status is %q, want %q", got, want)
		}
		return nil
	})
	if left := l.do("", "get", "clusterrolebinding", l.namespace, "--ignore-not-found"); left != "" {
		t.Errorf("the outside gateways can still write the status: %s", left)
	}
}
