package fence

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/internal/segment"
	"github.com/sallyport/sallyport/vip"
)

func TestOnlyAnAbandonedAddressIsRetired(t *testing.T) {
	for _, old := range []netip.Addr{addr, netip.MustParseAddr("2001:db8:2::10")} {
		t.Run(old.String(), func(t *testing.T) {
			s := stations(t, old, "a", "b")
			gateway := s["a"]
			agent := gateway.open(t)
			stays := func(when string, inUse ...netip.Addr) {
				t.Helper()
				if retired, err := agent.fence.Retire(inUse, "gateway"); err != nil || len(retired) > 0 {
					t.Fatalf("%s: retired %v: %v", when, retired, err)
				}
			}
			gateway.install(t)
			stays("the gateway hangs")
			segment.Must(t, gateway.fence.Stop())
			stays("a route has the VIP", old)
			ends, err := gateway.Ends(vip.VIP{Addr: old, Interface: "eth0"})
			segment.Must(t, err)
			segment.Must(t, gateway.Add(ends[0]))
			stays("the dead gateway's address is left")
			_, err = agent.Reap([]netip.Addr{old})
			segment.Must(t, err)
			segment.Eventually(t, "the address is retired", func() bool { // a forked child has the socket until its exec
				retired, err := agent.fence.Retire(nil, "gateway")
				return err == nil && len(retired) == 1
			})
			agent.Sh(t, fmt.Sprintf("ip addr add %s dev eth0", old))
			segment.Eventually(t, "the address answers", func() bool { return s["b"].asks(t) != "" })
		})
	}
}
