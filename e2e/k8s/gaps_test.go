package k8s

import (
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/cluster/traffic"
	"github.com/sallyport/sallyport/e2e/lab"
)

const notReady = "node.kubernetes.io/not-ready"

// waiting has two selected pods for the node n2. One tolerates the taint of a new node, and so calls its server before the agent runs.
const waiting = `apiVersion: v1
kind: Pod
metadata: {name: pending, annotations: {sallyport.dev/egress-routes: payments}}
spec:
  nodeSelector: {kubernetes.io/hostname: n2}
  terminationGracePeriodSeconds: 1
  containers: [{name: client, image: %[1]s, args: [client, --to, %[2]s, --connects, 200ms, --echo, 200ms]}]
---
apiVersion: v1
kind: Pod
metadata: {name: tolerant, annotations: {sallyport.dev/egress-routes: payments}}
spec:
  nodeSelector: {kubernetes.io/hostname: n2}
  tolerations: [{key: %[3]s, operator: Exists}]
  terminationGracePeriodSeconds: 1
  containers: [{name: client, image: %[1]s, args: [client, --to, %[4]s, --connects, 200ms, --echo, 200ms]}]
`

// newestEvent waits until the last event that the agent has posted for a pod has the words.
func (w *world) newestEvent(pod, words string) {
	w.t.Helper()
	w.await(func() error {
		events := w.kubectl("get", "events", "--field-selector=reportingComponent=sallyport.dev/agent,involvedObject.name="+pod,
			`-o=jsonpath={range .items[*]}{.reason}: {.message}{"\n"}{end}`)
		if !strings.Contains(events[strings.LastIndex(events, "\n")+1:], words) {
			return fmt.Errorf("the newest event of %s lacks %q:\n%s", pod, words, events)
		}
		return nil
	})
}

func TestTheDefaultsCloseTheEverydayGaps(t *testing.T) {
	w := start(t, cluster.Options{Nodes: 2, Spare: 1})
	deliverImage := func(j int) {
		_, err := w.Run(j, "ctr", "-n", "k8s.io", "images", "tag", cluster.Repository+":"+cluster.Tag, cluster.Repository+":late")
		w.must(err)
	}
	deliverImage(1)
	w.install(slow, "gateway.replicas=1", "image.tag=late", "image.pullPolicy=Never", "crds.keep=false", "uninstall.absentAfterSeconds=5")
	shop := app{name: "shop", replicas: 1, to: partner, routes: "payments", connects: 200 * time.Millisecond, echo: 20 * time.Millisecond}

	w.step("a Deployment before its route", func() {
		w.refused(w.deploy(shop))
		w.route()
		w.seen(shop, asVIP)
		w.noLeak()
	})

	w.step("typos", func() {
		w.kubectl("expose", "deployment", shop.name, "--port=53", fmt.Sprint("--target-port=", traffic.Port), "--cluster-ip", cluster.DNSAddr.String())
		for name, typo := range map[string]struct{ annotation, hint string }{
			"route": {"sallyport.dev/egress-routes=paymnets", "did you mean payments?"},
			"key":   {"sallyport.dev/egress-route=payments", "did you mean sallyport.dev/egress-routes?"},
		} {
			w.kubectl("run", name, "--image", cluster.Shell, "--annotations", typo.annotation, "--command", "--", "bash", "-c",
				fmt.Sprintf("while sleep 0.2; do echo >/dev/udp/%s/%d; done", partner, lab.UDPPort))
			w.kubectl("wait", "pod", name, "--for=condition=Ready", "--timeout=1h")
			w.newestEvent(name, typo.hint)
			w.await(func() error { // a pod behind the Service address of the cluster's DNS, and an API server that is on no node
				_, err := w.API.Kubectl(w.ctx, "", "exec", name, "--", "timeout", "10", "bash", "-c",
					"</dev/tcp/"+cluster.DNSAddr.String()+"/53 && </dev/tcp/$KUBERNETES_SERVICE_HOST/443")
				return err
			})
		}
		w.noLeak()
	})

	w.step("kubectl replace --force", func() {
		w.kubectl("wait", "egressroute/payments", "--for=jsonpath={.status.pods}=1", "--timeout=1h")
		_, err := w.API.Kubectl(w.ctx, payments, "replace", "--force", "-f-")
		w.must(err)
		w.seen(shop, asVIP)
		w.noLeak()
	})

	w.step("a route that is away for a while", func() {
		w.kubectl("delete", "egressroute/payments")
		w.refused(shop)
		w.newestEvent(w.pods(shop)[0].name, "UnknownRoute: ")
		w.route()
		w.seen(shop, asVIP)
		w.newestEvent(w.pods(shop)[0].name, "Steered: ")
		w.noLeak()
	})

	w.step("a late agent on a new node", func() {
		w.apply(fmt.Sprintf(waiting, cluster.PodImage, partner, notReady, public))
		w.must(w.Join(w.ctx, 2))
		w.kubectl("wait", "pod/tolerant", "--for=condition=Ready", "--timeout=1h")
		if w.podNamed("pending").node != 0 {
			w.t.Fatal("a pod was scheduled before the agent")
		}
		deliverImage(2)
		w.kubectl("wait", "pod/pending", "--for=condition=Ready", "--timeout=1h")
		w.seenFrom(w.podNamed("pending"), asVIP)
		w.newestEvent("tolerant", "WrongSource: a connection to "+public.String())
		w.seenFrom(w.podNamed("tolerant"), asVIP)
		w.noLeak()
	})

	w.step("the example CronJob", func() {
		example, err := os.ReadFile("../../examples/probe-cronjob.yaml")
		w.must(err)
		for outcome, expected := range map[string]netip.Addr{"complete": theVIP, "failed": theVIP.Next()} {
			w.apply(strings.NewReplacer(
				"registry.example.com/sallyport:TAG", cluster.Repository+":"+cluster.Tag, "namespace: shop", "namespace: default",
				"203.0.113.5:7000", netip.AddrPortFrom(partner, lab.TCPPort).String(), theVIP.String(), expected.String(),
			).Replace(string(example)))
			w.kubectl("create", "job", outcome, "--from=cronjob/egress-ip")
			w.kubectl("wait", "job", outcome, "--for=condition="+outcome, "--timeout", await.Limit.String())
		}
		w.kubectl("delete", "cronjob/egress-ip")
		w.noLeak()
	})

	w.step("helm uninstall", func() {
		w.uninstall()
		left := w.kubectl("get", "-o=name", "crds,validatingadmissionpolicies,validatingadmissionpolicybindings") +
			w.kubectl("get", "nodes", "-o=jsonpath={.items[*].metadata.annotations}")
		if strings.Contains(left, "sallyport") {
			w.t.Errorf("left behind: %s", left)
		}
	})
}
