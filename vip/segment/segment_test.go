package segment

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	vnetns "github.com/vishvananda/netns"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// gatewayHost has the interfaces eth0 to eth2, no default route, and its end of the segment on lo.
type gatewayHost struct {
	*netns.NS
	t       *testing.T
	segment *Segment
}

func newGatewayHost(t *testing.T, setup string) *gatewayHost {
	h := &gatewayHost{NS: ethernet.Namespace(t, "gateway"), t: t}
	h.sh(`ip link set lo up; ip addr add 10.2.0.1/32 dev lo
		for i in 0 1 2; do
			ip link add eth$i up type veth peer name port$i; ip link set port$i up
			ip addr add 10.$i.1.2/24 dev eth$i; ip addr add fd00:$i::2/64 dev eth$i nodad
		done; ` + setup)
	vips := []vip.VIP{
		{Addr: netip.MustParseAddr("198.51.100.10"), Routed: true, Interface: vip.SegmentDevice},
		{Addr: netip.MustParseAddr("2001:db8:100::10"), Routed: true, Interface: vip.SegmentDevice},
	}
	ethernet.Must(t, h.Do(func() (err error) {
		routes, err := vxlan.New(tunnel.DefaultConfig(), slog.New(slog.DiscardHandler))
		if err != nil {
			return err
		}
		t.Cleanup(func() { _ = routes.Close() })
		h.segment, err = Open(Config{Routes: routes, Program: Gateway, Local: netip.MustParseAddr("10.2.0.1"), Port: DefaultPort, VNI: 51, VIPs: vips})
		return err
	}))
	t.Cleanup(func() { _ = h.segment.Close() })
	return h
}

func (h *gatewayHost) sh(script string) string {
	h.t.Helper()
	out, err := h.Run("sh", "-ec", script)
	ethernet.Must(h.t, err)
	return out
}

func (h *gatewayHost) apply() (d Device) {
	h.t.Helper()
	ethernet.Must(h.t, h.Do(func() (err error) {
		d, err = h.segment.Apply(Members{Gateways: []netip.Addr{netip.MustParseAddr("10.2.0.2")}})
		return err
	}))
	return d
}

func TestEveryInterfaceWithADefaultRouteIsAnUnderlay(t *testing.T) {
	for name, routes := range map[string]string{
		"a backup route":   "ip route add default via 10.0.1.1; ip route add default via 10.1.1.1 metric 200",
		"an IPv6 backup":   "ip route add default via fd00::1 metric 100; ip route add default via fd00:1::1 metric 200",
		"an IPv6 next hop": "ip -4 route add default via inet6 fe80::1 dev eth0; ip -4 route add default via inet6 fe80::1 dev eth1 metric 200",
		"a nexthop group only": `echo 0 >/proc/sys/net/ipv4/nexthop_compat_mode
			ip nexthop add id 1 via 10.0.1.1 dev eth0; ip nexthop add id 2 via 10.1.1.1 dev eth1; ip nexthop add id 3 group 1/2; ip route add default nhid 3`,
	} {
		t.Run(name, func(t *testing.T) {
			if got := newGatewayHost(t, routes).apply().Underlays; !slices.Equal(got, []string{"eth0", "eth1"}) {
				t.Errorf("the underlays are %v, want eth0 and eth1", got)
			}
		})
	}
}

func TestTheLinksAreListedAgainOnlyAfterAChange(t *testing.T) {
	h := newGatewayHost(t, "ip route add default via 10.0.1.1")
	later := func() []string {
		h.segment.underlays.lastDefaultScan = time.Time{}
		return h.apply().Underlays
	}
	h.apply()
	h.sh("ip route add default via 10.1.1.1 metric 200")
	if slices.Contains(later(), "eth1") {
		t.Error("the links were listed without an event")
	}
	kernel, err := layer2.OpenAt(vnetns.NsHandle(h.FD()))
	ethernet.Must(t, err)
	defer kernel.Close()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- h.Do(func() error { return h.segment.Watch(ctx, kernel, slog.Default(), func() {}) }) }()
	await.True(t, "the watch finds the earlier backup route", func() bool { return slices.Contains(later(), "eth1") })
	h.sh("ip route add default via 10.2.1.1 metric 300")
	await.True(t, "the watch finds a new backup route", func() bool { return slices.Contains(later(), "eth2") })
	cancel()
	ethernet.Must(t, await.From(t, ended))
}

func TestASmallUplinkLeavesIPv6OnTheSegment(t *testing.T) {
	h := newGatewayHost(t, "ip link set eth1 mtu 1280; ip route add default via 10.0.1.1; ip route add default via fd00:1::1")
	h.apply()
	if addrs := h.sh("ip -6 addr show dev sally-vip"); !strings.Contains(addrs, "fe80::") {
		t.Errorf("the device has no IPv6 address: %s", addrs)
	}
}

func TestAFlushedGuardComesBack(t *testing.T) {
	h := newGatewayHost(t, "ip route add default via 10.0.1.1")
	ethernet.Must(t, h.segment.nft.Close())
	ethernet.Must(t, h.Do(func() (err error) { // a keeper that owns nothing, as before Linux 6.9
		h.segment.nft, err = nft.NewTableReconciler()
		return err
	}))
	const list = "nft --handle list table ip sally_segment_gw"
	h.apply()
	before := h.sh(list)
	if h.apply(); h.sh(list) != before {
		t.Error("an intact guard was rewritten")
	}
	h.sh("nft flush table ip sally_segment_gw")
	if h.apply(); strings.Count(h.sh(list), "drop") != strings.Count(before, "drop") {
		t.Errorf("the guard is now:\n%s", h.sh(list))
	}
}

func (h *gatewayHost) pendingOfDevice() (pending []string) {
	_ = h.Do(func() error {
		_, pending = h.segment.Pending()
		return nil
	})
	return pending
}

func TestTheOtherProgramMayChooseASmallerMTU(t *testing.T) {
	h := newGatewayHost(t, "ip route add default via 10.0.1.1; ip link add narrow mtu 1360 type veth peer name far")
	h.apply()
	h.sh("ip link set sally-vip mtu 1310")
	h.apply()
	if link := h.sh("ip link show sally-vip"); !strings.Contains(link, "mtu 1310") || len(h.pendingOfDevice()) > 0 {
		t.Errorf("the device is %s, and pending is %q", link, h.pendingOfDevice())
	}
}

func TestLostAddressesAndEntriesAreReportedAndRestoredOnAnEvent(t *testing.T) {
	h := newGatewayHost(t, "ip route add default via 10.0.1.1")
	h.apply()
	kernel, err := layer2.OpenAt(vnetns.NsHandle(h.FD()))
	ethernet.Must(t, err)
	defer kernel.Close()
	ctx, cancel := context.WithCancel(t.Context())
	changed := make(chan struct{}, 100)
	ended := make(chan error)
	go func() {
		ended <- h.Do(func() error { return h.segment.Watch(ctx, kernel, slog.Default(), func() { changed <- struct{}{} }) })
	}()
	for damage, want := range map[string]string{
		"ip addr del 169.254.83.1/32 dev sally-vip":                   "lacks the address 169.254.83.1/32",
		"ip link set sally-vip mtu 1301":                              "has the MTU 1301",
		"ip link set sally-vip address 02:00:00:00:00:99":             "has the MAC 02:00:00:00:00:99",
		"ip -6 addr flush dev sally-vip":                              "lacks the address fe80::",
		"bridge fdb del 02:53:0a:02:00:02 dev sally-vip dst 10.2.0.2": "lacks the FDB entry 02:53:0a:02:00:02 to 10.2.0.2",
	} {
		h.sh(damage)
		pending := h.pendingOfDevice()
		if len(pending) != 1 || !strings.Contains(pending[0], want) {
			t.Errorf("after %s, pending is %q", damage, pending)
		}
		for len(pending) > 0 {
			await.From(t, changed)
			h.apply()
			pending = h.pendingOfDevice()
		}
	}
	cancel()
	ethernet.Must(t, await.From(t, ended))
}

func TestCloudRoutesReplaceThoseOfAnEarlierRunOnly(t *testing.T) {
	h := newGatewayHost(t, "ip route add default via 10.0.1.1")
	h.apply()
	h.sh("ip route add 198.51.100.11 dev sally-vip proto 83; ip route add 198.51.100.12 dev sally-vip; ip route add 198.51.100.13 dev eth0 proto 83")
	clear(h.segment.pruned) // as in a new process
	h.segment.cfg.VIPs[0].Cloud = true
	routed := func() []string {
		h.segment.stale.Store(true)
		ethernet.Must(t, h.Do(func() error {
			_, err := h.segment.Apply(Members{Sources: []netip.Addr{h.segment.cfg.Local}})
			return err
		}))
		return strings.Fields(h.sh("ip route show root 198.51.100.0/24 | cut -d' ' -f1 | cut -d. -f4"))
	}
	if got := routed(); !slices.Equal(got, []string{"10", "12", "13"}) {
		t.Errorf("after the first apply, the routes lead to the hosts %v", got)
	}
	h.sh("ip route del 198.51.100.10; ip route add 198.51.100.11 dev sally-vip proto 83") // the host's other program adds one
	if got := routed(); !slices.Equal(got, []string{"10", "11", "12", "13"}) {
		t.Errorf("after the second apply, the routes lead to the hosts %v", got)
	}
}

func TestAnIdleSegmentDoesNotVisitItsNodes(t *testing.T) {
	h := newGatewayHost(t, "ip route add default via 10.0.1.1")
	allocations := func(nodes int) (n float64) {
		var m Members
		for i := range nodes {
			m.Nodes = append(m.Nodes, netip.AddrFrom4([4]byte{172, 16, byte(i >> 8), byte(i)}))
		}
		ethernet.Must(t, h.Do(func() (err error) {
			n = testing.AllocsPerRun(1, func() { _, err = h.segment.Apply(m) }) // does not count the first call
			return err
		}))
		return n
	}
	if few, many := allocations(10), allocations(1000); many > few+500 {
		t.Errorf("an idle Apply makes %.0f allocations with 10 nodes, and %.0f with 1,000", few, many)
	}
}
