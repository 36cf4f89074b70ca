package k8s

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/cluster/traffic"
	"github.com/sallyport/sallyport/e2e/lab"
)

// TestGate takes a node's CNI configuration away, starts a selected static pod, and then deletes Sallyport's namespace.
func TestGate(t *testing.T) {
	t.Parallel()
	w := start(t, cluster.Options{Nodes: 2})
	w.install(slow, "gateway.replicas=1")
	w.route()
	for _, j := range w.everyNode() {
		w.gated(j)
	}
	const j = 2
	onNode := func(script string) { w.shell(j, script) }

	onNode("mv /etc/cni/net.d/10-cluster.conflist /etc/cni/net.d/away")
	w.kubectl("wait", "node", lab.NodeName(j), "--for=condition=Ready=false", "--timeout=1h")
	onNode("mv /etc/cni/net.d/away /etc/cni/net.d/10-cluster.conflist")
	w.must(w.AwaitNodes(w.ctx))

	onNode(fmt.Sprintf(`mkdir -p %[1]s; echo '{apiVersion: v1, kind: Pod,
metadata: {name: static, labels: {app: static}, annotations: {sallyport.dev/egress-routes: payments}},
spec: {terminationGracePeriodSeconds: 1, containers: [{name: client, image: "%[2]s", args: [client, --to, "%[3]s", --connects, 50ms],
readinessProbe: {tcpSocket: {port: %[4]d}, periodSeconds: 1}}]}}' | sed '1i ---' >%[1]s/static.yaml`, cluster.StaticPods, cluster.PodImage, partner, traffic.Port))
	static := "static-" + lab.NodeName(j)
	await.True(t, "the static pod is ready", func() bool {
		return strings.Contains(w.kubectl("get", "pods", "-l", "app=static", "-o", "jsonpath={..containerStatuses[*].ready}"), "true")
	})
	w.seenFrom(w.podNamed(static), asVIP)

	w.kubectl("delete", "namespace", namespace, "--wait")
	await.True(t, "the plugin's token is refused", func() bool {
		out, _ := w.Run(j, "sh", "-c", `f=/var/lib/sallyport/agent-cni.json
curl -sk -H "Authorization: Bearer $(jq -r .api.token $f)" "$(jq -r .api.server $f)/api/v1/namespaces/default"`)
		return strings.Contains(out, "Unauthorized")
	})
	w.deploy(app{name: "bank", to: partner, routes: "payments", connects: 50 * time.Millisecond}) // it starts, and is held
	w.noLeak()
}
