package k8s

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/cloudapi"
	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

// TestCloudRelease installs the chart for Hetzner, whose mock sets a route on the lab's router. That router checks no
// sources, so this proves the wiring of image, Secret and agents, and the tests in e2e prove the relays.
func TestCloudRelease(t *testing.T) {
	w := start(t, cluster.Options{Nodes: 3})
	api := cloudapi.NewHetzner(theVIP)
	api.Assigned = func(vip netip.Addr, server int64) {
		if _, err := w.Lab.Exec(lab.Router, "ip", "route", "replace", vip.String(), "via", lab.OutsideAddr(int(server)).String()); err != nil {
			t.Error(err)
		}
		api.Finish()
	}
	router, err := w.Lab.Namespace(lab.Router)
	w.must(err)
	var ln net.Listener
	w.must(router.Do(func() (err error) { ln, err = net.Listen("tcp", "192.0.2.254:80"); return err }))
	defer ln.Close()
	go http.Serve(ln, api)

	shop := w.deploy(app{name: "shop", to: public, connects: 100 * time.Millisecond})
	w.seen(shop, asNode)
	w.remove(shop) // kube-proxy and the CNI have made their rules by now
	before := w.hosts()
	w.kubectl("create", "namespace", namespace)
	w.kubectl("-n", namespace, "create", "secret", "generic", "hcloud", "--from-literal=HCLOUD_TOKEN="+cloudapi.HetznerToken)
	w.install("cloud.provider=hetzner", "cloud.secret=hcloud", "cloud.env.HCLOUD_ENDPOINT=http://"+ln.Addr().String())
	w.route()
	bank := w.deploy(app{name: "bank", to: partner, routes: "payments", connects: 100 * time.Millisecond})
	w.seen(bank, asVIP)

	holder := w.holder(w.everyNode()...)
	s, err := w.status(lab.Gateway, holder)
	w.must(err)
	w.kubectl("-n", namespace, "delete", "pod", s.Name)
	w.await(func() error {
		next := w.holder(w.everyNode()...)
		route, err := w.Lab.Exec(lab.Router, "ip", "route", "show", theVIP.String())
		if err == nil && (next == holder || !strings.Contains(route, "via "+lab.OutsideAddr(next).String()+" ")) {
			err = fmt.Errorf("n%d holds the VIP, and the router has %q", next, route)
		}
		return err
	})
	w.seen(bank, asVIP)

	// Other software takes the address, and the API then fails.
	api.Lock()
	api.Outage = http.StatusBadGateway
	api.Unlock()
	api.Assigned(theVIP, int64(holder))
	w.kubectl("wait", "egressroute/payments", `--for=jsonpath={.status.conditions[?(@.type=="Programmed")].reason}=NotDelivered`, "--timeout=1h")
	w.seen(bank, asVIP)
	w.noLeak()

	w.remove(bank)
	w.uninstall()
	w.leftNothing(before, 0)
}
