package agent

import (
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
)

// Without a destination the kernel is not asked, and another program's ip rule that goes first is not named.
func TestARouteToEverywhereHasADestinationToAskAbout(t *testing.T) {
	for vip, everywhere := range map[string]string{"192.0.2.10": "0.0.0.0/0", "2001:db8::10": "::/0"} {
		policyRoute := tunnel.PolicyRoute{Remote: tunnel.Remote{VIP: netip.MustParseAddr(vip)}}
		route := cluster.PlannedRoute{VIPs: []netip.Addr{policyRoute.VIP}, Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix(everywhere)}}}
		if to := destination([]cluster.PlannedRoute{route}, policyRoute); !to.IsGlobalUnicast() {
			t.Errorf("of %s the kernel is asked about %s", everywhere, to)
		}
	}
}
