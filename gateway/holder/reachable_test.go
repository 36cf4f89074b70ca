package holder

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/election/gossip"
)

// Each letter is a gateway, and a has just restarted.
func TestAGatewayIsHeardOnlyIfItCanVoteWithEveryLiveVoter(t *testing.T) {
	for name, c := range map[string]struct{ members, theirs, live, deaf, want string }{
		"a good rollout":             {"abc", "abc", "bc", "", "<nil>"},
		"a first installation":       {"abc", "", "b", "", "<nil>"},
		"a dead gateway":             {"abc", "abc", "b", "c", "<nil>"},
		"a dead gateway is replaced": {"abd", "abc", "b", "", "<nil>"},
		"a surplus gateway":          {"abc", "abc", "bcd", "d", "<nil>"},
		"a one-way filter":           {"abc", "abc", "bc", "c", "gateway c at 192.0.2.99 does not answer"},
		"a typo in another's name":   {"abx", "abc", "bc", "", "--members lacks gateway c"},
		"a typo in its own name":     {"abc", "bcx", "bc", "", "but not that of a"},
	} {
		var live []gossip.Member
		for _, letter := range []byte(c.live) {
			live = append(live, gossip.Member{Name: string(letter), Addr: netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 0, 2, letter}), 7964)})
		}
		theirs := append([]string(nil), strings.Split(c.theirs, "")...)
		err := electors{names: strings.Split(c.members, "")}.checkReachable("a", live, theirs, func(m gossip.Member) bool { return m.Name != c.deaf })
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: the result is %v, want %s", name, err, c.want)
		}
	}
}
