package holder

import (
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/vip"
)

func TestAGatewayThatOnlyVotesIsNeverEligible(t *testing.T) {
	const name = "192.0.2.10"
	for _, voteOnly := range []bool{false, true} {
		w := &watch{voteOnly: voteOnly, resolved: map[string]vip.VIP{name: {Addr: netip.MustParseAddr(name)}}, rulesApplied: map[netip.Addr]bool{netip.MustParseAddr(name): true}}
		if got := w.eligibilityOf(name); got.ok == voteOnly {
			t.Errorf("with voteOnly %t, a healthy gateway is judged %+v", voteOnly, got)
		}
	}
}
