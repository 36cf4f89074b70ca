package egress

import (
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
)

func TestAnotherInterfaceOrRouterOutdatesTheLookups(t *testing.T) {
	netns.Test(t)
	sh := func(script string) {
		t.Helper()
		if _, err := netns.Own().Run("sh", "-ec", script); err != nil {
			t.Fatal(err)
		}
	}
	sh(`ip link add eth0 up type veth peer name far; ip link set far up
		ip address add 192.0.2.1/24 dev eth0; ip route add default via 192.0.2.254`)
	partner := netip.MustParseAddr("203.0.113.5")
	device := "eth0"
	for _, c := range []struct {
		change   string
		make     func()
		outdated bool
	}{
		{"a route to another address", func() { sh("ip route add 203.0.113.6 via 192.0.2.253") }, false},
		{"a route to the same router", func() { sh("ip route add 203.0.113.0/24 via 192.0.2.254") }, false},
		{"another router", func() { sh("ip route add 203.0.113.5 via 192.0.2.253") }, true},
		{"another interface", func() { device = "eth1" }, true},
	} {
		asked := newLookups(func(netip.Addr) string { return device })
		asked.interfaceTo(partner)
		asked.nextHops(partner)
		c.make()
		if got := asked.outdated(); got != c.outdated {
			t.Errorf("%s: outdated is %t, want %t", c.change, got, c.outdated)
		}
	}
}
