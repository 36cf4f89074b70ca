package layer2

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/ethernet"
)

// The kernel removes an interface's routes with its last address.
func TestRoutesOutliveTheLastAddress(t *testing.T) {
	a := stations(t, "a")["a"]
	a.Sh(t, "ip addr flush dev eth0; ip route add 192.0.2.0/24 dev eth0; ip route add default via 192.0.2.254 dev eth0 metric 1000; "+
		"ip route add 203.0.113.0/24 via 198.51.100.1 dev eth0 onlink table 77; "+
		"ip route add 10.1.0.0/16 nexthop via 192.0.2.253 dev eth0 weight 2 nexthop via 198.51.100.1 dev eth0 onlink")
	routes := func() string {
		return a.Sh(t, "ip route show table main; ip route show table 77")
	}
	before := routes()
	last := netip.MustParseAddr("192.0.2.10")
	a.Sh(t, "ip addr add 192.0.2.10/32 dev eth0")
	eth0, err := a.links.LinkByName("eth0")
	ethernet.Must(t, err)
	ethernet.Must(t, a.deleteAddress(address{addr: last, bits: 32, index: eth0.Attrs().Index}))
	if a.Has(t, last) {
		t.Error("the address is still there")
	}
	if after := routes(); after != before || strings.Count(after, "\n") != 6 {
		t.Errorf("the routes were\n%sand are\n%s", before, after)
	}
}
