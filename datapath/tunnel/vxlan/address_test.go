package vxlan

import (
	"maps"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// Calico would take a copy of the node's address for the node's own, with the wrong prefix length.
func TestTheDeviceHasOnlyItsOwnAddress(t *testing.T) {
	host(t)
	cfg := tunnel.DefaultConfig()
	plan := cfg.GatewayPlan(local, maps.All(pods(5)))
	a := applier(t, cfg)
	apply(t, a, plan)
	shell(t, "ip addr add 192.0.2.1/32 dev sally0 noprefixroute; ip addr del 127.83.0.3/32 dev sally0")
	apply(t, a, plan)
	if got := shell(t, "ip -o -4 addr show dev sally0"); strings.Contains(got, "192.0.2.1") || !strings.Contains(got, "127.83.0.3") {
		t.Errorf("the device has:\n%s", got)
	}
	if routes := shell(t, "ip route show table 5331"); strings.Count(routes, "dev sally0") != 5 {
		t.Errorf("the routes are:\n%s", routes)
	}
}
