package k8s

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

const hostPort, nodePort = 8088, 30088

const published = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: published}
spec:
  selector: {matchLabels: {app: published}}
  template:
    metadata: {labels: {app: published}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: web, image: %s, args: [web], ports: [{containerPort: %d, hostPort: %d}]}]
---
apiVersion: v1
kind: Service
metadata: {name: published}
spec:
  type: NodePort
  selector: {app: published}
  ports: [{port: %[2]d, nodePort: %[4]d}]
`

// kube-proxy and the portmap plugin DNAT at every local address, and a VIP is one.
func TestPublishedPortsAreClosedAtTheVIP(t *testing.T) {
	w := start(t, cluster.Options{})
	w.install(slow)
	w.route()
	w.apply(fmt.Sprintf(published, cluster.PodImage, lab.TCPPort, hostPort, nodePort))
	holder := w.holder(w.everyNode()...)
	onHolder := func(command string, args ...string) string {
		out, err := w.Lab.Exec(lab.NodeName(holder), command, args...)
		w.must(err)
		return out
	}
	connect := func(to netip.Addr, port uint16) error {
		c, err := w.Lab.Dial(lab.Router, netip.AddrPortFrom(to, port), time.Second)
		if err != nil {
			return err
		}
		return c.Close()
	}
	refused := func() string { return onHolder("nft", "list counter ip sally_gw refused_unmatched") }
	for _, port := range []uint16{hostPort, nodePort} {
		w.await(func() error { return connect(lab.OutsideAddr(holder), port) })
		before := refused()
		w.await(func() error {
			err := connect(theVIP, port)
			entries := onHolder("conntrack", "-L", "-p", "tcp", "-d", theVIP.String(), "--dport", fmt.Sprint(port))
			if err == nil || strings.Contains(entries, "dport=") {
				t.Fatalf("a SYN to port %d of the VIP has passed: %s", port, entries)
			}
			if refused() == before {
				return fmt.Errorf("the holder has not counted a SYN to port %d", port)
			}
			return nil
		})
	}
}
