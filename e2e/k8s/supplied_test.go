package k8s

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

// TestSuppliedCNIs runs beside the real Cilium and a current Calico, with the values that the chart detects. It skips a CNI whose
// programs the user has not supplied. With -short it ends after the acceptance test.
func TestSuppliedCNIs(t *testing.T) {
	further := map[string][]func(*world){
		"Cilium eBPF": {(*world).proxiesBusyFlow, (*world).migrates},
		"Calico eBPF": {(*world).withHostEndpoints, (*world).withoutNATOutgoing},
	}
	for _, cni := range cluster.Supplied() {
		t.Run(cni.Name, func(t *testing.T) {
			o, settings := cluster.Options{CNI: cni, Resolver: public}, []string{slow}
			if cni.DualStack {
				o.VIPs = []netip.Addr{theVIP, lab.Twin(theVIP)}
				settings = append(settings, fmt.Sprintf("gateway.vips={%s,%s}", theVIP, lab.Twin(theVIP)))
			}
			w := start(t, o)
			w.steers(settings...)
			if cni.DualStack {
				w.steersIPv6()
			}
			w.quiet()
			if testing.Short() { // their traffic alone fills two CPUs
				w.kubectl("delete", "deployment", "other", "shop", "bank")
			}
			w.accepted()
			if !testing.Short() {
				w.losesHolder()
				w.policies()
			}
			w.noProblem()
			if steps := further[cni.Name]; steps != nil && !testing.Short() {
				w.remove(app{name: "shop"})
				for _, step := range steps {
					step(w)
				}
			}
			w.noLeak()
			w.oneHolder()
		})
	}
}

// steersIPv6 checks the source and the fast path of IPv6, while no other pod uses that path.
func (w *world) steersIPv6() {
	w.t.Helper()
	vip, to := lab.Twin(theVIP), lab.Twin(partner)
	asIPv6VIP := func(pod) netip.Addr { return vip }
	w.apply(fmt.Sprintf(`{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: six},
  spec: {vip: "%s", namespaceSelector: {}, destinations: [{cidr: "%s/128"}]}}`, vip, to))
	w.kubectl("wait", "egressroute/six", "--for=condition=Programmed", "--timeout=1h")
	w.remove(app{name: "bank"})
	six := w.deploy(app{name: "six", to: to, routes: "six", connects: 50 * time.Millisecond, echo: 5 * time.Millisecond})
	w.first(six, asIPv6VIP)
	w.seen(six, asIPv6VIP)
	w.beside(six)
	w.remove(six)
	w.kubectl("delete", "egressroute", "six")
	w.deploy(bankApp)
}

// ciliumsProxy sends bank's datagrams to Cilium's DNS proxy, which is the only L7 proxy that runs without Envoy.
const ciliumsProxy = `apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: proxy}
spec:
  endpointSelector: {matchLabels: {app: bank}}
  egress:
  - {toCIDR: [%[1]s/32], toPorts: [{ports: [{port: "%[2]d", protocol: TCP}]}]}
  - {toCIDR: [%[1]s/32], toPorts: [{ports: [{port: "%[3]d", protocol: UDP}], rules: {dns: [{matchPattern: "*"}]}}]}
`

// proxiesBusyFlow checks that a new L7 policy takes a flow off the fast path. The proxy passes on none of its datagrams.
func (w *world) proxiesBusyFlow() {
	w.t.Helper()
	w.beside(bankApp)
	w.apply(fmt.Sprintf(ciliumsProxy, partner, lab.TCPPort, lab.UDPPort))
	for _, p := range w.pods(bankApp) {
		w.await(func() error {
			echo := w.heardOf(p, time.Now().Add(-3*time.Second)).Echo
			if len(echo.Sources()) > 0 || echo.Lost() == 0 {
				return fmt.Errorf("the datagrams of %s pass the proxy by", p.name)
			}
			return nil
		})
	}
	w.seen(bankApp, asVIP)
	w.kubectl("delete", "ciliumnetworkpolicy", "proxy")
	w.beside(bankApp)
}

const ciliumsGateway = `apiVersion: cilium.io/v2
kind: CiliumEgressGatewayPolicy
metadata: {name: old}
spec:
  selectors: [{podSelector: {matchLabels: {app: old}, matchExpressions: [{key: moved, operator: DoesNotExist}]}}]
  destinationCIDRs: [%s/32]
  egressGateway: {nodeSelector: {matchLabels: {kubernetes.io/hostname: n2}}, egressIP: %s}
`

// migrates moves an app from Cilium's egress gateway to a route, as docs/start/migration.md says. No new connection may be lost.
func (w *world) migrates() {
	w.deletePayments()
	oldIP := netip.MustParseAddr("192.0.2.21")
	asOldIP := func(pod) netip.Addr { return oldIP }
	_, err := w.Lab.Exec(lab.NodeName(2), "ip", "address", "add", oldIP.String()+"/24", "dev", "eth0")
	w.must(err)
	w.apply(fmt.Sprintf(ciliumsGateway, public, oldIP))
	old := w.deploy(app{name: "old", to: public, connects: 50 * time.Millisecond})
	w.seen(old, asOldIP)

	since := time.Now()
	w.route()
	w.seen(w.deploy(app{name: "early", to: partner, routes: "payments", connects: 50 * time.Millisecond}), asVIP) // on every node
	w.seen(old, asOldIP)
	for _, p := range w.pods(old) {
		w.lostNone(p, since, oldIP)
	}

	w.kubectl("patch", "deployment", old.name, "--patch",
		`spec: {template: {metadata: {labels: {moved: "true"}, annotations: {sallyport.dev/egress-routes: payments}}}}`)
	w.kubectl("rollout", "status", "deployment", old.name, "--timeout=1h")
	w.seen(old, asVIP)
	for _, p := range w.pods(old) {
		w.lostNone(p, time.Time{}, theVIP)
	}
}

// deletePayments deletes the route after its apps. Without the route, web would answer its open callbacks directly.
func (w *world) deletePayments() {
	w.remove(app{name: "bank"})
	w.remove(app{name: "web"})
	w.kubectl("delete", "egressroute", "payments")
}

// lostNone awaits that each connection that the pod has begun since a moment is answered, and was seen as source.
func (w *world) lostNone(p pod, since time.Time, source netip.Addr) {
	w.t.Helper()
	now := time.Now()
	w.await(func() error {
		c := w.heardOf(p, since).Connects.Between(since, now)
		if sources := c.Sources(); c.Lost() > 0 || len(sources) != 1 || sources[source] == 0 {
			return fmt.Errorf("%s has lost %d connections, and was seen as %v", p.name, c.Lost(), sources)
		}
		return nil
	})
}

const hostEndpoint = `{apiVersion: crd.projectcalico.org/v1, kind: HostEndpoint, metadata: {name: %[1]s},
  spec: {node: %[1]s, interfaceName: "*", expectedIPs: [%[2]s], profiles: [projectcalico-default-allow]}}`

// withHostEndpoints moves busy connections to a holder whose Calico has not seen them begin, and checks the host's traffic.
func (w *world) withHostEndpoints() {
	for _, j := range w.everyNode() {
		w.apply(fmt.Sprintf(hostEndpoint, lab.NodeName(j), lab.OutsideAddr(j)))
	}
	w.remove(bankApp)
	l := w.load()
	w.beside(l.app)
	w.kubectl("sallyport", "handover", theVIP.String())
	w.beside(l.app)
	moved := time.Now()
	l.goesOn(w.everyNode()...)
	l.kept(w.everyNode()...)
	for _, p := range l.pods {
		if lost := w.heardOf(p, l.since).Echo.Between(l.since, moved).Lost(); lost > 0 {
			w.t.Errorf("%s has lost %d datagrams", p.name, lost)
		}
	}
	w.kubectl("delete", "hostendpoints", "--all")
}

// withoutNATOutgoing makes Calico's eBPF data plane forward the pods' packets past netfilter. Selected pods must keep the VIP, and
// must be blocked after an installation that has detected nothing.
func (w *world) withoutNATOutgoing() {
	natOutgoing := func(on bool) {
		w.kubectl("patch", "ippool", "default-ipv4-ippool", "--type=merge", "--patch", fmt.Sprintf("spec: {natOutgoing: %t}", on))
	}
	other, bank := app{name: "other"}, app{name: "bank", to: partner, routes: "payments", connects: 50 * time.Millisecond}
	natOutgoing(false)
	w.refused(other) // the partner has no route to the pods
	w.seen(bank, asVIP)
	w.callers()
	w.noProblem()
	w.noLeak()

	natOutgoing(true) // the uninstall's Job must reach the API server
	w.deletePayments()
	w.uninstall()
	w.install(slow, "detectPlatform=false")
	w.route()
	w.seen(w.deploy(bank), asVIP)
	natOutgoing(false)
	w.refused(other)
	w.refused(bank)
}
