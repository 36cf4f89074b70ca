package relay

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/internal/segment"
	"github.com/sallyport/sallyport/netfilter/nft"
	"github.com/sallyport/sallyport/vip"
)

func TestAStandingRelayRestoresLostRules(t *testing.T) {
	s, addr := segment.New(t, "a")["a"], netip.MustParseAddr("198.51.100.10")
	s.Sh(t, "ip link add seg up type veth")
	_, h := open(t, s, addr)
	standing, err := NewStanding(h)
	segment.Must(t, err)
	segment.Must(t, standing.Stop())
	t.Cleanup(func() { _ = standing.Stop() })
	segment.Must(t, h.Inside(func() (err error) { // a keeper that owns nothing, as before Linux 6.9
		standing.nft, err = nft.NewKeeper()
		return err
	}))
	layout := Layout{VIPs: []Routed{{VIP: vip.VIP{Addr: addr, Routed: true}}}, Device: "seg", Segment: s.NS.Link(t, "seg").Index, Underlays: []string{"eth0"}}
	apply := func() string {
		segment.Must(t, standing.Apply(layout))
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
