package k8s

import (
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/cluster/traffic"
	"github.com/sallyport/sallyport/e2e/lab"
)

// client is one pod on a given node. It connects to a destination of the route of its address family.
type client struct {
	name     string
	node     int
	to       netip.Addr
	selected bool
	static   bool
	plain    bool // it asks nothing of the addons
}

func routeOf(to netip.Addr) string { return fmt.Sprintf("bits-%d", to.BitLen()) }

// inFamilyOf returns an IPv4 address of the lab, or its IPv6 twin.
func inFamilyOf(to, addr netip.Addr) netip.Addr {
	if to.Is6() {
		return lab.Twin(addr)
	}
	return addr
}

func (w *world) routeTo(to netip.Addr) {
	w.t.Helper()
	w.apply(fmt.Sprintf(`{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: %s},
  spec: {vip: "%s", namespaceSelector: {}, destinations: [{cidr: "%s/%d"}]}}`, routeOf(to), inFamilyOf(to, theVIP), to, to.BitLen()))
	w.kubectl("wait", "egressroute", routeOf(to), "--for=condition=Programmed", "--timeout=1h")
}

// podName is the name in the client's manifest.
func (c client) podName() string { return fmt.Sprintf("%s-%d", c.name, c.to.BitLen()) }

// The container has the name of Istio's sidecar, for which Istio's plugin looks.
const clientTemplate = `---
{apiVersion: v1, kind: Pod, metadata: {name: %[1]s, labels: {app: %[1]s}, annotations: {%[2]s}},
 spec: {nodeSelector: {kubernetes.io/hostname: %[3]s}, terminationGracePeriodSeconds: 1,
  containers: [{name: istio-proxy, image: "%[4]s", args: [client, --to, "%[5]s", --connects, 200ms],
   ports: [{containerPort: %[6]d}]}]}}
`

func (w *world) create(c client) {
	w.t.Helper()
	var annotations []string
	if c.selected {
		annotations = append(annotations, "sallyport.dev/egress-routes: "+routeOf(c.to))
	}
	for _, use := range w.usesOfAddons(c) {
		annotations = append(annotations, use.annotations)
	}
	manifest := fmt.Sprintf(clientTemplate, c.podName(), strings.Join(annotations, ", "), lab.NodeName(c.node), cluster.PodImage, c.to, traffic.Port)
	if c.static {
		w.shell(c.node, fmt.Sprintf("mkdir -p %[1]s; echo '%[2]s' >%[1]s/%[3]s.yaml", cluster.StaticPods, manifest, c.podName()))
		return
	}
	w.apply(manifest)
}

// answer returns the client's pod, and all that it has seen since its start.
func (w *world) answer(c client) (pod, traffic.Report, error) {
	pods := w.podsOf("app=" + c.podName())
	if len(pods) != 1 {
		return pod{}, traffic.Report{}, fmt.Errorf("%s has the pods %v", c.podName(), pods)
	}
	r, err := w.hear(pods[0], time.Time{})
	return pods[0], r, err
}

// run awaits that the clients reach their destination now. They must never have had another source, and must have passed the addons.
func (w *world) run(clients ...client) {
	w.t.Helper()
	since := time.Now()
	for _, c := range clients {
		want := inFamilyOf(c.to, lab.OutsideAddr(c.node))
		if c.selected {
			want = inFamilyOf(c.to, theVIP)
		}
		var p pod
		var r traffic.Report
		w.await(func() (err error) {
			if p, r, err = w.answer(c); err == nil && len(r.Connects.Between(since, time.Now()).Sources()) == 0 {
				err = fmt.Errorf("no connection of %s is answered", p.name)
			}
			return err
		})
		if sources := r.Sources(); len(sources) != 1 || sources[want] == 0 {
			w.t.Errorf("%s was seen as %v, want %s", p.name, sources, want)
		}
		for _, use := range w.usesOfAddons(c) {
			if out := w.inPod(p, use.command); !strings.Contains(out, use.shows) {
				w.t.Errorf("in %s, %s lacks %s:\n%s", p.name, use.command, use.shows, out)
			}
		}
	}
}

// inPod runs a command in the pod's network namespace.
func (w *world) inPod(p pod, command string) string {
	w.t.Helper()
	return w.shell(p.node, fmt.Sprintf(`for ns in /run/netns/*; do
  if nsenter --net=$ns ip -o address 2>/dev/null | grep -qF ' %s/'; then exec nsenter --net=$ns sh -c '%s'; fi; done; exit 1`, p.addr, command))
}

// areHeld awaits that the plugin has refused each client, and checks that none runs.
func (w *world) areHeld(clients ...client) {
	w.t.Helper()
	for _, c := range clients {
		w.await(func() error {
			events := w.kubectl("get", "events", "--field-selector", "involvedObject.name="+c.podName(), "-o", "jsonpath={.items[*].message}")
			if !strings.Contains(events, "sallyport: an EgressRoute applies to the pod") {
				return fmt.Errorf("%s has the events: %s", c.podName(), events)
			}
			return nil
		})
		if p, r, err := w.answer(c); err == nil {
			w.t.Errorf("%s runs already, and was seen as %v", p.name, r.Sources())
		}
	}
}

// deleteAndRelease deletes the clients. Neither host-local nor a kernel route may keep their addresses.
func (w *world) deleteAndRelease(clients ...client) {
	w.t.Helper()
	for _, c := range clients {
		p, _, err := w.answer(c)
		w.must(err)
		w.kubectl("delete", "pod", p.name)
		if left := w.shell(p.node, fmt.Sprintf("find /var/lib/cni -name %[1]s; ip route show %[1]s", p.addr)); left != "" {
			w.t.Errorf("%s has left %s", p.name, left)
		}
	}
}
