package keepalive

import (
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/netns"
)

func TestIdleConnectionsAreNotDumpedAgain(t *testing.T) {
	netns.Test(t)
	const mark = 0x100
	o := conntrack.Tuple{Protocol: unix.IPPROTO_TCP, Src: netip.MustParseAddr("10.244.1.10"), Dst: netip.MustParseAddr("203.0.113.5")}
	e := conntrack.Entry{Original: o, Reply: o.Inverse(), Mark: mark, Status: conntrack.SeenReply, TCPState: conntrack.TCPEstablished}
	e.Timeout = 24 * time.Hour
	if err := conntrack.Insert(e); err != nil {
		t.Fatal(err)
	}
	dumped, packets, counted := false, uint64(0), true
	refresher := NewTimeoutRefresher(mark, func(e *conntrack.Entry) uint32 {
		dumped = true
		return e.Mark
	}, slog.New(slog.DiscardHandler))
	refresher.Follow([]tunnel.PolicyRoute{{Mark: mark}})
	refresher.Packets = func() (uint64, bool) { return packets, counted }
	expect := func(when string, want bool) {
		t.Helper()
		dumped = false
		refresher.watched.SetIncomplete() // too many to remember
		if refresher.RefreshOnce(false); dumped != want {
			t.Errorf("%s, the pass dumps: %t", when, dumped)
		}
	}
	packetLeaves := func(timeout time.Duration) {
		t.Helper()
		packets++
		if err := conntrack.Update(conntrack.Entry{Original: o, Timeout: timeout}); err != nil {
			t.Fatal(err)
		}
	}
	expect("at first", true)
	expect("without a packet", false)
	packetLeaves(200 * time.Second)
	expect("after a packet", true)
	expect("after a short timeout", true)
	expect("once that is prolonged", false)
	counted = false
	expect("without a counter", true)
	counted = true
	packetLeaves(6 * time.Minute)
	expect("after another packet", true)
	expect("while a long timeout runs out", true)
}
