package segment

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/internal/netns"
	stations "github.com/sallyport/sallyport/internal/segment"
	"github.com/sallyport/sallyport/vip"
)

// gatewayHost has the interfaces eth0 to eth2, no default route, and its end of the segment on lo.
type gatewayHost struct {
	*netns.NS
	t       *testing.T
	segment *Segment
}

func newGatewayHost(t *testing.T, setup string) *gatewayHost {
	h := &gatewayHost{NS: stations.Namespace(t, "gateway"), t: t}
	h.sh(`ip link set lo up; ip addr add 10.2.0.1/32 dev lo
		for i in 0 1 2; do
			ip link add eth$i up type veth peer name port$i; ip link set port$i up
			ip addr add 10.$i.1.2/24 dev eth$i; ip addr add fd00:$i::2/64 dev eth$i nodad
		done; ` + setup)
	vips := []vip.VIP{{Addr: netip.MustParseAddr("198.51.100.10"), Routed: true}, {Addr: netip.MustParseAddr("2001:db8:100::10"), Routed: true}}
	stations.Must(t, h.Do(func() (err error) {
		h.segment, err = Open(Config{Program: Gateway, Local: netip.MustParseAddr("10.2.0.1"), Port: DefaultPort, VNI: 51, VIPs: vips})
		return err
	}))
	t.Cleanup(func() { _ = h.segment.Close() })
	return h
}

func (h *gatewayHost) sh(script string) string {
	h.t.Helper()
	out, err := h.Run("sh", "-ec", script)
	stations.Must(h.t, err)
	return out
}

func (h *gatewayHost) apply() (d Device) {
	h.t.Helper()
	stations.Must(h.t, h.Do(func() (err error) {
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

func TestASmallUplinkLeavesIPv6OnTheSegment(t *testing.T) {
	h := newGatewayHost(t, "ip link set eth1 mtu 1280; ip route add default via 10.0.1.1; ip route add default via fd00:1::1")
	h.apply()
	if addrs := h.sh("ip -6 addr show dev sally-vip"); !strings.Contains(addrs, "fe80::") {
		t.Errorf("the device has no IPv6 address: %s", addrs)
	}
}

func TestAFlushedGuardComesBack(t *testing.T) {
	h := newGatewayHost(t, "ip route add default via 10.0.1.1")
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
