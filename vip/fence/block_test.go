package fence

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/vip/layer2"
)

func TestABlockIsFencedWithItsVIP(t *testing.T) {
	for vip, block := range (cluster.Blocks{addr: netip.MustParsePrefix("198.19.0.0/22"), netip.MustParseAddr("2001:db8:2::10"): netip.MustParsePrefix("2001:db8:9::/118")}) {
		t.Run(vip.String(), func(t *testing.T) { fencesBlock(t, vip, block) })
	}
}

func fencesBlock(t *testing.T, vip netip.Addr, block netip.Prefix) {
	s := stations(t, vip, "a", "b")
	a, b := s["a"], s["b"]
	tenant := block.Addr().Next()
	a.fence.SetBlocks(cluster.Blocks{vip: block}, netfilter.Masked{Value: 1, Mask: 1})
	a.install(t)
	a.Sh(t, fmt.Sprintf(`nft 'table %s gateway {
			chain own { type filter hook output priority -301; udp dport 7 ct zone set 51; }
			chain back { type filter hook prerouting priority -301; udp sport 7 ct zone set 51 meta mark set 1; }
			chain source { type nat hook postrouting priority 95; udp dport 7 snat to %s; }
		}'`, layer2.FamilyOf(vip).NFT, tenant))
	b.Sh(t, fmt.Sprintf("ip route add %s via %s", block, a.Self(vip)))
	pod, partner := a.UDP(t, a.Self(vip), 4000), b.UDP(t, b.Self(vip), 7)
	send := func() error {
		_, err := pod.WriteToUDPAddrPort([]byte("request"), netip.AddrPortFrom(b.Self(vip), 7))
		return err
	}
	reply := func() {
		_, err := partner.WriteToUDPAddrPort([]byte("reply"), netip.AddrPortFrom(tenant, 4000))
		ethernet.Must(t, err)
	}
	reply()
	ethernet.Eventually(t, "the closed fence drops a reply", func() bool { n, _ := a.fence.Dropped(); return n == 1 })
	if send() == nil {
		t.Errorf("a packet leaves from %s although its VIP is not held", tenant)
	}
	if vip.Is4() && a.announces(t, "eth0", tenant, 1) == nil {
		t.Errorf("%s is announced although its VIP is not held", tenant)
	}
	ethernet.Eventually(t, "the open fence lets a packet out", func() bool { return a.fence.Renew([]netip.Addr{vip}, 10*time.Second) == nil && send() == nil })
	reply()
	if got := ethernet.Read(t, pod); got != "reply" {
		t.Errorf("the pod got %q", got)
	}
}
