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

func TestKnownConnectionsAreTendedAgainAndAgain(t *testing.T) {
	netns.Test(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const mark = 0x100
	o := conntrack.Tuple{Protocol: unix.IPPROTO_TCP, Src: netip.MustParseAddr("10.244.1.10"), SrcPort: 1, Dst: netip.MustParseAddr("203.0.113.5"), DstPort: 443}
	e := conntrack.Entry{Original: o, Reply: o.Inverse(), Mark: mark, Timeout: time.Hour, Status: conntrack.SeenReply, TCPState: conntrack.TCPEstablished}
	must(conntrack.Insert(e))
	timeoutRefresher := NewTimeoutRefresher(mark, func(e *conntrack.Entry) uint32 { return e.Mark }, slog.New(slog.DiscardHandler))
	timeoutRefresher.Follow([]tunnel.PolicyRoute{{Mark: mark}})
	timeoutRefresher.Add(e.Reply)
	for pass := range 5 {
		must(conntrack.Update(conntrack.Entry{Original: o, Timeout: 200 * time.Second}))
		switch pass {
		case 2: // too many to remember
			timeoutRefresher.watched = conntrack.Watchlist{}
			timeoutRefresher.watched.SetIncomplete()
		case 4: // only the leak search's sample shows it
			timeoutRefresher.watched = conntrack.Watchlist{}
			must(conntrack.LookUp([]conntrack.Tuple{o}, timeoutRefresher.Observe))
		}
		timeoutRefresher.RefreshOnce(false)
		var left time.Duration
		must(conntrack.LookUp([]conntrack.Tuple{o}, func(e *conntrack.Entry) { left = e.Timeout }))
		if left < time.Hour {
			t.Errorf("after pass %d the connection lasts for %s", pass, left)
		}
	}
	must(conntrack.Delete(e))
	if timeoutRefresher.RefreshOnce(false); timeoutRefresher.watched.Len() > 0 {
		t.Error("a connection that is gone is still tended")
	}
}
