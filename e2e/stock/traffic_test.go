package stock

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"time"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/cluster/traffic"
	"github.com/sallyport/sallyport/e2e/lab"
)

// app is a client pod on each node. Each opens new connections all the time.
type app struct {
	name, namespace string
	to              netip.Addr
	// lasting is the pace of datagrams, and of requests on one connection that must never break. 0 means neither.
	lasting time.Duration
}

var (
	// No route selects bystander. It runs before, during and after the installation.
	bystander = app{name: "bystander", namespace: "other", to: lab.PublicAddr, lasting: 100 * time.Millisecond}
	// The README's commands select shop while it runs.
	shop = app{name: "shop", namespace: "shop", to: lab.PublicAddr}
	// bank starts after them. Its partner counts every packet whose source is not the VIP.
	bank = app{name: "bank", namespace: "shop", to: lab.PartnerAddr, lasting: 20 * time.Millisecond}
)

const appTemplate = `apiVersion: v1
kind: Namespace
metadata: {name: %[2]s}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: %[1]s, namespace: %[2]s}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      tolerations: [{key: node-role.kubernetes.io/control-plane}]
      containers:
      - name: client
        image: %[3]s
        args: [client, "--to=%[4]s", --connects=200ms, --echo=%[5]s, --stream=%[5]s]
        resources: {requests: {cpu: 100m}} # or the control plane starves it
`

func (w *world) deploy(apps ...app) {
	w.t.Helper()
	for _, a := range apps {
		_, err := w.Kubectl(w.ctx, fmt.Sprintf(appTemplate, a.name, a.namespace, cluster.PodImage, w.Options.Addr(a.to), a.lasting), "apply", "-f", "-")
		w.must(err)
	}
}

func (w *world) remove(a app) {
	w.t.Helper()
	w.kubectl("delete", "daemonset", a.name, "--namespace", a.namespace, "--cascade=foreground")
}

// pod is where a client was last found.
type pod struct {
	app  string
	node int
}

// hear asks the app's pod on node j for its traffic since a moment. It asks the API server only if the pod is not at its
// last address.
func (w *world) hear(j int, a app, since time.Time) (r traffic.Report, err error) {
	key := pod{a.name, j}
	p, known := w.pods[key]
	if !known {
		if p, err = w.podOn(j, a); err != nil {
			return r, err
		}
	}
	delete(w.pods, key)
	ctx, cancel := context.WithTimeout(w.ctx, 3*time.Second)
	defer cancel()
	address := net.JoinHostPort(p.Status.PodIP, strconv.Itoa(traffic.Port))
	_, body, err := w.Lab.Fetch(ctx, lab.NodeName(j), "http://"+address+"/report?since="+url.QueryEscape(since.Format(time.RFC3339Nano)))
	if err != nil {
		return r, fmt.Errorf("ask %s: %w", p.Name, err)
	}
	if err := json.Unmarshal(body, &r); err != nil {
		return r, err
	}
	if r.Pod != p.Name {
		return r, fmt.Errorf("%s now has the address of %s", r.Pod, p.Name)
	}
	w.pods[key] = p
	return r, nil
}

func (w *world) vip(int) netip.Addr { return w.Options.VIP }

// flows waits until all kinds of the app's traffic get answers on every node, and the partner sees the given source.
func (w *world) flows(a app, source func(node int) netip.Addr) {
	w.t.Helper()
	w.flowsOn(Nodes, a, source)
}

func (w *world) flowsOn(nodes []int, a app, source func(node int) netip.Addr) {
	w.t.Helper()
	since := time.Now()
	for _, j := range nodes {
		w.await(func() error {
			r, err := w.hear(j, a, since)
			if err != nil {
				return err
			}
			if r.Broken != "" {
				w.t.Fatalf("the connection of %s on %s broke: %s", r.Pod, lab.NodeName(j), r.Broken)
			}
			kinds := map[string]lab.Timeline{"new connection": r.Connects}
			if a.lasting > 0 {
				kinds["datagram"] = r.Echo
				kinds["request"] = r.Stream
			}
			for kind, timeline := range kinds {
				if _, answered := timeline.NextReply(since); !answered {
					return fmt.Errorf("no %s of %s on %s gets an answer", kind, r.Pod, lab.NodeName(j))
				}
			}
			if seen := r.Connects.Sources(); seen[source(j)] == 0 {
				return fmt.Errorf("the partner sees %s as %v, want %s", r.Pod, seen, source(j))
			}
			return nil
		})
	}
}

// noWrongSource checks that bank's partner has received no packet from another source than the VIP, and that each bystander
// has used only its node's address.
func (w *world) noWrongSource() {
	w.t.Helper()
	refused, err := w.Lab.Partner.Refused()
	w.must(err)
	if len(refused) > 0 {
		w.t.Errorf("packets with a wrong source at the partner: %+v", refused)
	}
	w.seenOnlyAs(bystander, w.NodeAddr)
}

// seenOnlyAs checks the source of the connections that the app has opened since the last check.
func (w *world) seenOnlyAs(a app, source func(node int) netip.Addr) {
	w.t.Helper()
	for _, j := range Nodes {
		for seen := range w.sinceLastCheck(j, a).Connects.Sources() {
			if seen != source(j) {
				w.t.Errorf("the partner saw %s on %s as %s, want %s", a.name, lab.NodeName(j), seen, source(j))
			}
		}
	}
}

// startedAtOnce checks that no pod of the app has exited, which it does after 10 s without a connection to its partner.
func (w *world) startedAtOnce(a app) {
	w.t.Helper()
	for _, j := range Nodes {
		p, err := w.podOn(j, a)
		w.must(err)
		if p.Status.ContainerStatuses[0].RestartCount > 0 {
			w.t.Errorf("%s on %s could not connect for its first 10 s", p.Name, lab.NodeName(j))
		}
	}
}

// selected waits until the route applies to shop, whose earlier connections have used the nodes' addresses.
func (w *world) selected() {
	w.t.Helper()
	w.flows(shop, w.vip)
	w.noWrongSource()
	w.checked = time.Now()
}

func (w *world) sinceLastCheck(j int, a app) (r traffic.Report) {
	w.t.Helper()
	w.await(func() (err error) {
		r, err = w.hear(j, a, w.checked)
		return err
	})
	return r
}
