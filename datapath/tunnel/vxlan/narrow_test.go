package vxlan

import (
	"net/netip"
	"strconv"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// TestNarrowPods have routes that say so, which are put once.
func TestNarrowPods(t *testing.T) {
	host(t)
	cfg := tunnel.DefaultConfig()
	a := applier(t, cfg)
	plan := cfg.GatewayPlan(local, func(yield func(_, _ netip.Addr) bool) {
		yield(netip.MustParseAddr("10.244.2.9"), netip.MustParseAddr("192.0.2.2"))
	})
	for _, mtu := range []int{0, 1450, 1400, 0} {
		plan.MTU = mtu
		apply(t, a, plan)
		if n := writes(a, func() { apply(t, a, plan) }); n != 0 {
			t.Errorf("with MTU %d the second Apply writes %d times", mtu, n)
		}
		said := shell(t, "ip route show table 5331")
		if is := strings.Contains(said, "mtu"); is != (mtu != 0) || is && !strings.Contains(said, "mtu "+strconv.Itoa(mtu)) {
			t.Errorf("with MTU %d the routes are %s", mtu, said)
		}
	}
}
