package k8s

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/debian"
	"github.com/sallyport/sallyport/e2e/lab"
)

var routedVIP = netip.MustParseAddr("198.51.100.10")

// router accepts a session from every node.
const router = `router bgp 65000
 no bgp ebgp-requires-policy
 neighbor nodes peer-group
 neighbor nodes remote-as 65100
 neighbor 192.0.2.1 peer-group nodes
 neighbor 192.0.2.2 peer-group nodes
 neighbor 192.0.2.3 peer-group nodes
 neighbor 192.0.2.4 peer-group nodes
`

func TestBGPByTheSidecar(t *testing.T) {
	t.Parallel()
	w := start(t, cluster.Options{Nodes: 4})
	w.kubectl("create", "namespace", namespace)
	w.kubectl("create", "secret", "generic", "bgp", "--namespace", namespace, "--from-literal=password=open;sesame")
	w.announces(" neighbor nodes password open;sesame\n", "gateway.bgp.asn=65100,gateway.bgp.peers[0].address=192.0.2.254,gateway.bgp.peers[0].asn=65000",
		"gateway.bgp.cover={198.51.100.8/29},gateway.bgp.passwordSecret=bgp")
	if out := w.kubectl("exec", "--namespace", namespace, "sallyport-gateway-0", "-c", "bird", "--", "birdc", "show", "protocols"); !strings.Contains(out, "Established") {
		t.Errorf("birdc shows no session:\n%s", out)
	}
}

func TestBGPByCalico(t *testing.T) {
	t.Parallel()
	need(t)
	cni, err := cluster.CalicoWithBGP(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	w := start(t, cluster.Options{Nodes: 4, CNI: cni})
	objects, err := os.ReadFile("../../examples/calico-bgp.yml")
	w.must(err)
	w.apply(string(objects))
	w.announces("")
}

// announces installs gateways with a routed VIP on three of the four nodes, and restarts the holder under traffic. The router
// must know the cover from these nodes and the VIP from its holder.
func (w *world) announces(routerConfig string, settings ...string) {
	programs, err := debian.BGP(w.ctx)
	w.must(err)
	w.must(w.Lab.StartFRR(programs, lab.Router, router+routerConfig))
	w.must(w.Lab.Partner.Admit(netip.PrefixFrom(routedVIP, 32)))
	w.kubectl("label", "node", "n1", "n2", "n3", "pool=egress")
	w.install(append(settings, slow, fmt.Sprintf(`gateway.vips={%s\,routed}`, routedVIP), "gateway.nodeSelector.pool=egress")...)
	w.apply(strings.ReplaceAll(payments, theVIP.String(), routedVIP.String()))
	w.kubectl("wait", "egressroute/payments", "--for=condition=Programmed", "--timeout=1h")
	routed := func() int {
		holder := w.holder(1, 2, 3)
		for dst, want := range map[netip.Prefix][]int{lab.Covers[0]: {1, 2, 3}, netip.PrefixFrom(routedVIP, 32): {holder}} {
			w.await(func() error {
				routes, err := w.Lab.Exec(lab.Router, "ip", "route", "show", dst.String())
				got := slices.DeleteFunc(w.everyNode(), func(j int) bool { return !strings.Contains(routes, "via "+lab.OutsideAddr(j).String()+" ") })
				if !slices.Equal(got, want) {
					return fmt.Errorf("the router sends %s to nodes %v (%v), want %v", dst, got, err, want)
				}
				return nil
			})
		}
		return holder
	}
	asRouted := func(pod) netip.Addr { return routedVIP }
	first := routed()
	bank := w.deploy(app{name: "bank", to: partner, routes: "payments", connects: 200 * time.Millisecond, echo: 20 * time.Millisecond})
	w.seen(bank, asRouted)

	began := time.Now()
	name := w.kubectl("get", "pod", "--namespace", namespace, "--selector", "app.kubernetes.io/component=gateway", "--field-selector", "spec.nodeName="+lab.NodeName(first), "-o", "name")
	w.kubectl("delete", "--namespace", namespace, name)
	w.await(w.ready(lab.Gateway, first))
	w.t.Logf("the VIP went from n%d to n%d", first, routed())
	ended := time.Now()
	w.seen(bank, asRouted)
	for _, p := range w.pods(bank) {
		echo := w.heardOf(p, began).Echo.Between(began, ended)
		w.t.Logf("%s lost %d of %d datagrams", p.name, echo.Lost(), len(echo.Exchanges))
	}
	w.noLeak()
}
