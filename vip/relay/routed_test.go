package relay

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/vip"
)

func TestARoutedRelayRestoresLostRules(t *testing.T) {
	s, addr := ethernet.New(t, "a")["a"], netip.MustParseAddr("198.51.100.10")
	s.Sh(t, "ip link add seg up type veth")
	_, h := open(t, s, addr)
	routedRelay, err := NewRoutedRelay(h)
	ethernet.Must(t, err)
	ethernet.Must(t, routedRelay.Stop())
	t.Cleanup(func() { _ = routedRelay.Stop() })
	ethernet.Must(t, h.InNamespace(func() (err error) { // a keeper that owns nothing, as before Linux 6.9
		routedRelay.nft, err = nft.NewTableReconciler()
		return err
	}))
	layout := Layout{VIPs: []Routed{{VIP: vip.VIP{Addr: addr, Routed: true}}}, Device: "seg", SegmentIndex: s.NS.Link(t, "seg").Index, Underlays: []string{"eth0"}}
	apply := func() string {
		ethernet.Must(t, routedRelay.Apply(layout))
		return s.Sh(t, "nft --handle list table netdev sally_routed")
	}
	whole := apply()
	if apply() != whole {
		t.Error("an intact relay was rewritten")
	}
	for _, damage := range []string{"flush table netdev sally_routed", "delete chain netdev sally_routed in0"} {
		s.Sh(t, "nft "+damage)
		if got := apply(); strings.Count(got, "goto") != strings.Count(whole, "goto") {
			t.Errorf("after nft %s, the relay is:\n%s", damage, got)
		}
	}
}

// The holder's route to the node leads into a VPN, which would refuse the VIP as a source. eth0 stands for the segment.
func TestACloudVIPAnswersANodeBehindAVPN(t *testing.T) {
	ethernet.Both(t, func(t *testing.T, addr netip.Addr) {
		hosts := ethernet.New(t, "holder", "node")
		holder, node := hosts["holder"], hosts["node"]
		to := node.Self(addr)
		holder.Put(t, addr)
		holder.Sh(t, fmt.Sprintf("ip link add vpn up type vxlan external gpe; ip route add %s dev vpn", to))
		node.Sh(t, "nft 'table inet unicast { chain in { type filter hook input priority 0; meta pkttype != host drop; }; }'")
		_, h := open(t, holder, addr)
		routedRelay, err := NewRoutedRelay(h)
		ethernet.Must(t, err)
		t.Cleanup(func() { _ = routedRelay.Stop() })
		link := holder.NS.Link(t, "eth0")
		ethernet.Must(t, routedRelay.Apply(Layout{
			VIPs: []Routed{{VIP: vip.VIP{Addr: addr, Routed: true, Cloud: true}}}, Device: "eth0", SegmentIndex: link.Index, Underlays: []string{"vpn"}, Headerless: []string{"vpn"},
			MAC: link.HardwareAddr, AllGateways: net.HardwareAddr{3, 5: 1}, Nodes: map[netip.Addr]net.HardwareAddr{to: node.NS.Link(t, "eth0").HardwareAddr},
		}))
		listener := node.UDP(t, to, 7966)
		_, err = holder.UDP(t, addr, 0).WriteToUDPAddrPort([]byte("answer"), netip.AddrPortFrom(to, 7966))
		ethernet.Must(t, err)
		if got := ethernet.Read(t, listener); got != "answer" {
			t.Errorf("the node has received %q", got)
		}
	})
}
