package conntrack_test

import (
	"errors"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/netns"
)

func TestTendProlongsOnlyLiveEntriesOfTheVIPs(t *testing.T) {
	netns.Test(t)
	cases := []struct {
		what      string
		mark      uint32
		zone      uint16
		create    func(conntrack.Entry) error
		prolonged bool
	}{
		{"a VIP", 0x70100, zone, conntrack.Insert, true},
		{"a second VIP", 0x0600, zone, conntrack.Insert, true},
		{"a mark that no VIP has", 0x0300, zone, conntrack.Insert, false},
		{"no mark", 0, zone, conntrack.Insert, false},
		{"another zone", 0x0100, 0, conntrack.Insert, false},
		{"a strict entry", 0x0100, zone, conntrack.InsertStrict, true},
		{"a reset connection", 0x0100, zone, func(e conntrack.Entry) error {
			if err := conntrack.Insert(e); err != nil {
				return err
			}
			return conntrack.LetExpire(e.Reply, e.Zone)
		}, false},
	}
	reply := func(i int) conntrack.Tuple {
		return conntrack.Tuple{Src: netip.MustParseAddr(server), SrcPort: port, Dst: vip, DstPort: uint16(40000 + i), Protocol: unix.IPPROTO_TCP}
	}
	for i, c := range cases {
		e := conntrack.Entry{
			Original: reply(i).Inverse(), Reply: reply(i), Zone: c.zone, Mark: c.mark,
			Status: conntrack.SeenReply | conntrack.Assured, TCPState: conntrack.TCPEstablished, Timeout: 280 * time.Second,
		}
		e.Original.Src = netip.MustParseAddr(podA)
		if err := c.create(e); err != nil {
			t.Fatal(err)
		}
	}
	timeouts, err := conntrack.ReadTimeouts()
	refresh := conntrack.Refresh{Timeouts: timeouts, Zone: zone, Mask: 0xff00, Marks: []uint32{0x0100, 0x0600}}
	count(t, conntrack.Mark{}, func(e *conntrack.Entry) bool {
		refresh.See(e)
		return false
	})
	if err := errors.Join(err, refresh.Finish()); err != nil {
		t.Fatal(err)
	}
	for i, c := range cases {
		if e, err := conntrack.Find(reply(i), c.zone); err != nil || (e.Timeout > time.Hour) != c.prolonged {
			t.Errorf("%s: the timeout is %s, %v; want it prolonged: %t", c.what, e.Timeout, err, c.prolonged)
		}
	}
}
