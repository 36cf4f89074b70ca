package replies

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
)

func TestUnansweredConnectionsOfAVIP(t *testing.T) {
	const vip, other = 0x100, 0x200
	type entry struct {
		mark, status uint32
		protocol     uint8
		ago          time.Duration
	}
	tried := entry{mark: vip, protocol: unix.IPPROTO_TCP, ago: 10 * time.Second}
	answered := func(mark uint32, ago time.Duration) entry {
		return entry{mark: mark, status: conntrack.SeenReply, protocol: unix.IPPROTO_TCP, ago: ago}
	}
	for _, c := range []struct {
		name string
		all  []entry
		want int
	}{
		{"none", nil, 0},
		{"all in vain", []entry{tried, tried}, 2},
		{"on its way", []entry{{mark: vip, protocol: unix.IPPROTO_TCP, ago: time.Second}}, 0},
		{"a datagram", []entry{{mark: vip, protocol: unix.IPPROTO_UDP, ago: 10 * time.Second}}, 0},
		{"one partner is away", []entry{tried, answered(vip, time.Second)}, 0},
		{"idle since before", []entry{tried, answered(vip, time.Hour)}, 1},
		{"another VIP is well", []entry{tried, answered(other, time.Second)}, 1},
		{"past all VIPs", []entry{{protocol: unix.IPPROTO_TCP, ago: 10 * time.Second}}, 0},
	} {
		u := newUnansweredFlows(anyMark)
		for _, e := range c.all {
			u.add(&conntrack.Entry{Original: conntrack.Tuple{Protocol: e.protocol}, Mark: e.mark, Status: e.status}, e.ago)
		}
		if got := u.Count(vip); got != c.want {
			t.Errorf("%s: %d, want %d", c.name, got, c.want)
		}
	}
}
