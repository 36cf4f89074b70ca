package k8s

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

// eager is a pod that connects to the partner as its first act.
const eager = `apiVersion: v1
kind: Pod
metadata:
  name: %[1]s
  labels: {app: %[1]s}
  annotations: {sallyport.dev/egress-routes: %[2]q}
spec:
  nodeName: %[3]s
  terminationGracePeriodSeconds: 1
  containers:
  - {name: client, image: %[4]s, args: [client, --to, %[5]s], lifecycle: {%[6]s}}
`

// TestNewPods starts pods one after the other, on the holder's node and on another.
func TestNewPods(t *testing.T) {
	w := start(t, cluster.Options{Nodes: 2})
	w.install(slow, "gateway.replicas=1")
	w.route()
	w.seen(w.deploy(app{name: "bank", to: partner, routes: "payments", connects: 200 * time.Millisecond}), asVIP)
	const pods, firstRetransmission = 20, time.Second
	retransmitted := 0
	for i := range pods {
		name, routes, node := fmt.Sprint("eager-", i), []string{"payments", "payments", ""}[i%3], 1+i%2
		to, hook := partner, ""
		if routes == "" {
			to = public // a destination of the route too, which admits the nodes
		}
		if i < 2 { // the hook fails, and the pod with it, unless the partner sees the VIP
			hook = fmt.Sprintf("postStart: {exec: {command: [/pod, call, %s, %s]}}", partner, theVIP)
		}
		w.apply(fmt.Sprintf(eager, name, routes, lab.NodeName(node), cluster.PodImage, to, hook))
		var first struct {
			Sent, Answered time.Time
			Source         string
		}
		w.await(func() error {
			if found := w.podsOf("app=" + name); len(found) == 0 || !found[0].addr.IsValid() {
				return fmt.Errorf("%s has no address", name)
			}
			line, _, _ := strings.Cut(w.kubectl("logs", name), "\n")
			return json.Unmarshal([]byte(strings.TrimPrefix(line, "first ")), &first)
		})
		if strings.Contains(w.kubectl("get", "events", "--field-selector", "involvedObject.name="+name), "FailedPostStartHook") {
			t.Errorf("%s: the postStart hook did not reach the partner from the VIP", name)
		}
		took := first.Answered.Sub(first.Sent)
		t.Logf("%s: seen as %s after %v", name, first.Source, took)
		if first.Answered.IsZero() || took >= firstRetransmission {
			retransmitted++
		} else if strings.HasPrefix(first.Source, theVIP.String()+":") != (routes != "") {
			t.Errorf("%s with routes %q was seen as %s", name, routes, first.Source)
		}
		w.kubectl("delete", "pod", name, "--wait=false")
	}
	if retransmitted > 1 {
		t.Errorf("the first SYN of %d of %d pods was not answered", retransmitted, pods)
	}
}
