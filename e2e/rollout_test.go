package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
)

func TestAGatewayWithATypoInOneVIPIsNotReady(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{GatewayArgs: unhurried})
	start := func(j int, iface string) {
		_, err := w.StartGateway(j, "--vip", otherVIP.String()+"@"+iface)
		w.must(err)
	}
	w.sh("n3", "ip link add storage0 up type veth peer name storage1; ip link set storage1 up")
	w.must(w.Manifests.WriteRoute("other", fmt.Sprintf("\nvip: %s\nnamespaceSelector: {}\ndestinations: [{cidr: 198.51.100.9/32}]\n", otherVIP)))
	start(1, "eth0")
	start(2, "eth0")
	w.awaitVIP(1, otherVIP, "held for longer than gateways that start together differ", func(v status.VIP) bool {
		return v.Holder != "" && time.Since(v.Since) > 3*time.Second
	})
	for iface, why := range map[string]string{"eth9": "differs from that of gateway", "storage0": "leaves through eth0"} {
		start(3, iface)
		w.await(func() error {
			if err := w.ready(lab.Gateway, 3)(); !strings.Contains(fmt.Sprint(err), why) {
				return fmt.Errorf("the readiness of the gateway with the typo is %v", err)
			}
			return nil
		})
		w.must(w.gateway(3).Stop())
	}
	start(3, "eth0")
	for j := 1; j <= 3; j++ {
		w.await(w.ready(lab.Gateway, j))
	}
}
