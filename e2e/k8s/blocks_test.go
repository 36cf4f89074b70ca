package k8s

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

const tenantRoute = `apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: acme}
spec: {vip: %s, namespaceSelector: {}, destinations: [{cidr: 203.0.113.0/24}]}
`

func TestABlockIsAddedToARelease(t *testing.T) {
	block := netip.MustParsePrefix("192.0.2.128/28")
	own := lab.Nth(block, 7)
	asOwn := func(pod) netip.Addr { return own }
	tenant := app{name: "acme", to: partner, routes: "acme", connects: 200 * time.Millisecond, echo: 20 * time.Millisecond, stream: 20 * time.Millisecond}
	w := start(t, cluster.Options{})
	w.must(w.Lab.Partner.Admit(block))
	w.plugin()
	w.install(slow)
	w.route()
	plain := w.load()

	w.step("the rollout", func() {
		w.helm("upgrade", slow, fmt.Sprintf(`gateway.vips={%s\,block=%s}`, theVIP, block))
		for _, workload := range []string{"statefulset/sallyport-gateway", "daemonset/sallyport-agent"} {
			w.kubectl("-n", namespace, "rollout", "status", workload, "--timeout=1h")
		}
		plain.goesOn(w.everyNode()...)
		plain.untouched(w.everyNode()...)
	})
	w.step("a tenant", func() {
		w.apply(fmt.Sprintf(tenantRoute, own))
		w.kubectl("wait", "egressroute/acme", "--for=condition=Programmed", "--timeout=1h")
		tenant = w.deploy(tenant)
		w.first(tenant, asOwn)
		w.healthy()
	})
	w.step("handover", func() {
		l := &load{w: w, pods: map[int]pod{}}
		for _, p := range w.pods(tenant) {
			l.pods[p.node] = p
		}
		w.kubectl("sallyport", "handover", theVIP.String())
		for j := range l.pods {
			l.goesOn(j)
		}
		w.seen(tenant, asOwn)
		w.seen(plain.app, asVIP)
		w.noLeak()
		w.oneHolder()
	})
}
