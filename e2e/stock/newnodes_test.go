package stock

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/source/kube"
)

const notReady = "node.kubernetes.io/not-ready:NoSchedule"

// deadWebhook rejects all pods outside the system's namespaces, until its own pod runs on a worker.
const deadWebhook = `apiVersion: v1
kind: Pod
metadata: {name: webhook, namespace: kube-public}
spec: {containers: [{name: c, image: ` + readersImage + `:dev, args: [reflect]}]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: policies}
webhooks:
- name: policies.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  failurePolicy: Fail
  clientConfig: {service: {namespace: kube-public, name: webhook}}
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  namespaceSelector:
    matchExpressions:
    - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, kube-flannel, kube-public, default]}
    - {key: exempt, operator: DoesNotExist}
`

// TestNewNodes checks that a node gets no pods before its agent has rules, and that each waiting node has a way out.
// bank is a DaemonSet, so the partner would see the address of a node that is released too early.
func TestNewNodes(t *testing.T) {
	w := bare(t, Options{CNI: Flannel})
	w.deploy(bystander, shop)
	w.publish(w.image, readersImage+":dev")
	u := w.newUser(t)
	deliverImage := func(j int) {
		w.must(w.Import(w.ctx, j, w.image, cluster.Repository+":"+cluster.Tag, readersImage+":dev"))
	}
	w.step("install", u.install)
	w.step("a node joins", func() {
		w.discard(3)
		w.must(w.Replace(w.ctx, 3))
		u.waits(3, "cannot pull the image")
		deliverImage(3)
		w.getsPods(3)
		w.healthy()
	})
	w.step("a reboot with a wrong image tag", func() {
		u.breakAgents()
		w.powerOff(3)
		w.must(w.PowerOn(w.ctx, 3))
		u.waits(3, "cannot pull the image "+readersImage+":dve")
		w.kubectl("wait", "node/n3", "--for=jsonpath={.spec.taints[*].effect}=NoSchedule", "--timeout=1m") // and no NoExecute
		w.flowsOn([]int{1, 2}, bank, w.vip)
		u.runPrinted(`kubectl annotate --overwrite node n3 \S+`)
		w.getsPods(3)
		u.install()
	})
	w.step("a re-imaged node keeps its Node", func() {
		w.powerOff(3)
		w.deletePodsOf(3)
		w.must(w.Replace(w.ctx, 3))
		u.waits(3, "cannot pull the image")
		deliverImage(3)
		w.getsPods(3)
		w.healthy()
	})
	w.step("all workers are new, beside a webhook that fails closed", func() {
		w.remove(bank) // its connections cannot outlast the loss of all gateways
		u.works = false
		w.discard(2)
		w.discard(3)
		_, err := w.Kubectl(w.ctx, deadWebhook, "create", "-f-")
		w.must(err)
		w.kubectl("-n", u.namespace, "delete", "statefulset/sallyport-gateway")
		for _, j := range []int{2, 3} {
			w.must(w.Replace(w.ctx, j))
			deliverImage(j)
		}
		u.waits(2, "it has no agent pod")
		u.statusNames("no gateway runs", "node n3 gets no new pods", "exempt namespace sallyport from the webhook")
		u.run("kubectl label namespace sallyport exempt=true && kubectl -n sallyport rollout restart daemonset")
		w.kubectl("-n", "kube-public", "wait", "pod/webhook", "--for=condition=Ready", "--timeout=10m")
		w.getsPods(2)
		w.kubectl("delete", "validatingwebhookconfiguration/policies")
		w.kubectl("rollout", "restart", "daemonset", "-n", shop.namespace) // its controller backs off for minutes
		w.kubectl("rollout", "restart", "daemonset", "-n", bystander.namespace)
		u.install()
	})
	w.step("a deleted namespace", func() {
		w.remove(bank)
		u.works = false
		u.run("kubectl delete namespace sallyport")
		w.taintAsAfterABoot(3)
		w.getsPods(3)
		u.run(u.createNamespace)
		u.install()
	})
	w.step("an uninstall while all workers wait", func() {
		u.breakAgents()
		for _, j := range []int{2, 3} {
			w.taintAsAfterABoot(j)
			u.waits(j, "cannot pull the image")
		}
		u.uninstall()
		w.getsPods(2)
		w.getsPods(3)
	})
}

// powerOff returns once Kubernetes has noticed.
func (w *world) powerOff(j int) {
	w.t.Helper()
	w.must(w.CutPower(j))
	w.kubectl("wait", "node", lab.NodeName(j), "--for=condition=Ready=Unknown", "--timeout=10m")
}

// discard removes a machine and its Node.
func (w *world) discard(j int) {
	w.t.Helper()
	w.must(w.CutPower(j))
	w.kubectl("delete", "node", lab.NodeName(j))
	w.deletePodsOf(j)
}

func (w *world) deletePodsOf(j int) {
	w.t.Helper()
	w.kubectl("delete", "pods", "--all-namespaces", "--force", "--field-selector=spec.nodeName="+lab.NodeName(j))
}

// breakAgents gives all agents a wrong image tag. The gateways keep theirs.
func (u *user) breakAgents() {
	u.t.Helper()
	u.kubectl("-n", u.namespace, "set", "image", "daemonset/sallyport-agent", "agent="+readersImage+":dve")
	u.kubectl("-n", u.namespace, "delete", "pods", "--selector=app.kubernetes.io/component=agent")
}

// taintAsAfterABoot saves the minute of a power cut.
func (w *world) taintAsAfterABoot(j int) {
	w.t.Helper()
	w.kubectl("annotate", "node", lab.NodeName(j), kube.BootIDKey+"-")
	w.kubectl("taint", "node", lab.NodeName(j), notReady)
}

// candidate creates a pod that only node j suits, if there is none, and returns its name.
func (w *world) candidate(j int) string {
	w.t.Helper()
	const pod = "{apiVersion: v1, kind: Pod, metadata: {name: %[1]s, namespace: default}, spec: {nodeSelector: {kubernetes.io/hostname: %[1]s}, containers: [{name: c, image: none}]}}"
	_, err := w.Kubectl(w.ctx, fmt.Sprintf(pod, lab.NodeName(j)), "apply", "-f-")
	w.must(err)
	return "pod/" + lab.NodeName(j)
}

// waits checks that node j is ready and gets no pods, and that status gives the cause.
func (u *user) waits(j int, cause string) {
	u.t.Helper()
	node := lab.NodeName(j)
	pod := u.candidate(j)
	u.await(func() error {
		u.printed = u.run("kubectl sallyport status 2>&1 || true")
		_, report, _ := strings.Cut(strings.Join(strings.Fields(u.printed), " "), "node "+node+" gets no new pods")
		if report, _, _ = strings.Cut(report, "kubectl annotate"); !strings.Contains(report, cause) {
			return fmt.Errorf("status does not say that %s waits with %q:\n%s", node, cause, u.printed)
		}
		return nil
	})
	u.t.Log(u.printed)
	u.fails("kubectl patch node "+node+` -p '{"spec":{"taints":null}}'`, "until its Sallyport agent has rules")
	if u.kubectl("get", pod, "-o=jsonpath={.spec.nodeName}") != "" {
		u.t.Fatalf("%s has got a pod before its agent", node)
	}
}

// getsPods does not wait for the five minutes after which the kubelet's next report would free a node.
func (w *world) getsPods(j int) {
	w.t.Helper()
	pod := w.candidate(j)
	w.kubectl("wait", pod, "--for=condition=PodScheduled", "--timeout=3m")
	w.kubectl("delete", pod, "--force")
}
