package prohibit

import (
	"errors"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/inet"
)

func TestOnlyLookupsThatBypassNetfilterAreBlocked(t *testing.T) {
	netns.Test(t)
	sh := func(script string) string {
		out, _ := exec.Command("sh", "-c", script).CombinedOutput()
		return string(out)
	}
	// The node's address is on lo, and its uplink has none.
	sh(`for d in eth0 lxc0 cilium_host sally0; do ip link add $d up type veth peer name far-$d; ip link set far-$d up; done
		ip link set lo up; ip addr add 10.0.0.1/32 dev lo; ip route add default dev eth0; ip route add 10.1.0.0/24 dev lxc0
		sysctl -w net.ipv4.ip_forward=1; for f in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 > $f; done`)
	cfg, sources, destinations := tunnel.DefaultConfig(), []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}, []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}
	kernel := applier(t)
	block := func(sources, destinations []netip.Prefix) {
		plan, err := CiliumBypassPlan(cfg, inet.IPv4, sources, destinations)
		if err := errors.Join(err, kernel.ApplyRoutes(t.Context(), plan)); err != nil {
			t.Fatal(err)
		}
	}
	block(sources, destinations)
	block(sources, destinations)
	for lookup, blocked := range map[string]bool{
		"203.0.113.5 from 10.1.0.2 iif lxc0":            true,
		"198.51.100.1 from 10.1.0.2 iif lxc0":           false,
		"203.0.113.5 from 10.1.0.2 iif lxc0 mark 0xf00": false,
		"203.0.113.5 from 10.1.0.2 iif sally0":          false,
		"203.0.113.5 from 10.1.0.2 iif cilium_host":     false,
		"203.0.113.5 from 10.0.0.1":                     false,
	} {
		if got := sh("ip route get " + lookup); strings.Contains(got, "dev sally0") != blocked || strings.Contains(got, "dev eth0") == blocked {
			t.Errorf("%s: %s", lookup, got)
		}
	}
	if routes := sh("ip route show table 5364"); !strings.Contains(routes, "multicast 203.0.113.0/24 dev eth0") || strings.Contains(routes, "dev lo") {
		t.Errorf("the routes are\n%s", routes)
	}
	block(nil, nil)
	if left := sh("ip rule; ip route show table all"); strings.Contains(left, "5364") {
		t.Errorf("without a block there is\n%s", left)
	}
}
