package k8s

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

const named = `apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: payments}
spec:
  vip: 192.0.2.10
  namespaceSelector: {}
  destinations: [{host: api.partner.example, ports: [{port: 8443}]}, {host: "*.pay.example"}]
`

// connector connects to a partner by its name again and again, as programs with glibc do, and prints as whom it is seen. It
// asks for the name as it is first, and not for those that the search domains make of it, which the cluster's DNS alone knows.
const connector = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: %[1]s}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata:
      labels: {app: %[1]s}
      annotations: {sallyport.dev/egress-routes: %[2]s}
    spec:
      terminationGracePeriodSeconds: 0
      dnsConfig: {options: [{name: ndots, value: "1"}]}
      containers:
      - name: connector
        image: %[3]s
        command: [bash, -c, 'while sleep 0.1; do timeout 5 bash -c "exec 3<>/dev/tcp/%[4]s/8443 && head -n 1 <&3"; done']
`

// connects has a pod on each node connect to a name.
func (w *world) connects(app, routes, name string) {
	w.t.Helper()
	w.apply(fmt.Sprintf(connector, app, routes, cluster.Shell, name))
	w.kubectl("rollout", "status", "daemonset", app, "--timeout=1h")
}

// heardAs awaits that each pod of the connectors is answered by the partner, and demands that it was seen as the function
// says since its birth.
func (w *world) heardAs(app string, as func(pod) netip.Addr) {
	w.t.Helper()
	for _, p := range w.podsOf("app=" + app) {
		before := -1
		w.await(func() error {
			answered := 0
			for line := range strings.Lines(w.kubectl("logs", p.name)) {
				seen, err := netip.ParseAddrPort(strings.TrimSpace(line))
				switch {
				case err != nil: // what bash says of a connection that failed
				case seen.Addr() != as(p):
					w.t.Fatalf("%s is seen as %s, want %s", p.name, seen, as(p))
				default:
					answered++
				}
			}
			if before < 0 {
				before = answered
			}
			if answered < before+5 {
				return fmt.Errorf("%s was answered %d times, want %d", p.name, answered, before+5)
			}
			return nil
		})
	}
}

// TestPartnersByName has CoreDNS behind the names of a route: a partner moves while pods connect to it, and none of them is
// ever seen as its node, whichever of the programs that tell its address are dead meanwhile.
func TestPartnersByName(t *testing.T) {
	w := start(t, cluster.Options{Resolver: public})
	zone := lab.NewZone()
	w.must(zone.Serve(w.Lab, lab.PartnerHost, netip.AddrPortFrom(public, 53)))
	defer zone.Close()
	const api, pay = "api.partner.example", "eu1.pay.example"
	zone.Set(api, public.String())
	zone.Set(pay, public.String())
	w.install(slow)
	w.apply(named)
	w.kubectl("wait", "egressroute/payments", "--for=condition=Programmed", "--timeout=1h")

	w.connects("shop", "payments", api)
	w.connects("till", "payments", pay)
	w.connects("other", "null", api)
	for _, app := range []string{"shop", "till"} {
		w.heardAs(app, asVIP)
	}
	w.heardAs("other", asNode)
	w.kubectl("delete", "daemonset", "other", "--cascade=foreground") // the partner would count it among what leaks
	// What no route names is the cluster's, for selected pods as for others.
	if said := w.kubectl("exec", w.podsOf("app=shop")[0].name, "--", "getent", "hosts", "kubernetes.default.svc.cluster.local"); !strings.HasPrefix(said, "10.96.0.1 ") {
		t.Errorf("the API server's name is %q", said)
	}
	moved := func(to netip.Addr) {
		zone.Set(api, to.String())
		w.await(func() error {
			said := w.kubectl("exec", w.podsOf("app=shop")[0].name, "--", "getent", "ahostsv4", api)
			if !strings.HasPrefix(said, to.String()) {
				return fmt.Errorf("a selected pod is told %q of %s, which has moved to %s", said, api, to)
			}
			return nil
		})
		w.heardAs("shop", asVIP)
	}
	moved(partner)
	moved(public)

	w.kubectl("scale", "deployment", "coredns", "-n", "kube-system", "--replicas=0")
	w.kubectl("wait", "pods", "-n", "kube-system", "-l", "k8s-app=kube-dns", "--for=delete", "--timeout=1h")
	holder := w.holder(w.everyNode()...)
	w.kubectl("delete", "pod", "-n", namespace, "-l", "app.kubernetes.io/component=gateway", "--field-selector", "spec.nodeName="+lab.NodeName(holder))
	w.kubectl("rollout", "restart", "daemonset", "sallyport-agent", "-n", namespace)
	w.kubectl("rollout", "status", "daemonset", "sallyport-agent", "-n", namespace, "--timeout=1h")
	// Without CoreDNS no pod resolves anything, but an address that a pod has cached still uses the VIP.
	for _, p := range w.podsOf("app=shop") {
		w.await(func() error {
			said, err := w.API.Kubectl(w.ctx, "", "exec", p.name, "--", "timeout", "5", "bash", "-c", fmt.Sprintf("exec 3<>/dev/tcp/%s/8443 && head -n 1 <&3", public))
			if err != nil {
				return err
			}
			seen, err := netip.ParseAddrPort(strings.TrimSpace(said))
			if err == nil && seen.Addr() != asVIP(p) {
				w.t.Fatalf("%s is seen as %s, want %s", p.name, seen, asVIP(p))
			}
			return err
		})
	}
	w.kubectl("scale", "deployment", "coredns", "-n", "kube-system", "--replicas=2")
	w.kubectl("rollout", "status", "deployment", "coredns", "-n", "kube-system", "--timeout=1h")
	w.heardAs("shop", asVIP)
	moved(partner)

	w.plugin()
	w.await(func() error {
		said, err := w.API.Kubectl(w.ctx, "", "sallyport", "trace", w.podsOf("app=shop")[0].name, api+":8443")
		if err == nil && !strings.Contains(said, partner.String()) {
			err = fmt.Errorf("trace does not say which address %s has: %s", api, said)
		}
		return err
	})
	w.await(func() error {
		said, err := w.API.Kubectl(w.ctx, "", "sallyport", "status")
		if err == nil && !(strings.Contains(said, api) && strings.Contains(said, partner.String())) {
			err = fmt.Errorf("status does not say which address %s has: %s", api, said)
		}
		return err
	})
	w.noLeak()
	w.oneHolder()
}
