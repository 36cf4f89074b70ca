package layer2

import (
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/ethernet"
)

func TestProlongRemovesTheEarlyRouteThatASlowKernelLeaves(t *testing.T) {
	a := stations(t, "a")["a"]
	a.SetLease(time.Hour)
	e := a.interfaceAddr(t, v)
	e.Addr = netip.MustParseAddr("2001:db8:2::10")
	e.Routed = true
	ethernet.Must(t, a.Add(e))
	await.True(t, "the kernel has its own route", func() bool { return a.retireEarlyRoute(e) })
	left := earlyRoute(e.Addr, e.Index)
	ethernet.Must(t, a.links.RouteAdd(left))

	ethernet.Must(t, a.RenewLifetime(e))
	routes, err := a.links.RouteListFiltered(netlink.FAMILY_V6, left, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_PROTOCOL)
	if err != nil || len(routes) > 0 {
		t.Errorf("routes that outlast the address: %v, %v", routes, err)
	}
}
