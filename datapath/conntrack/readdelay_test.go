package conntrack

import (
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A connection that is younger than events gather is lost in a crash: that time may be long only while many begin.
func TestEventsGatherLongerWhileManyConnectionsBegin(t *testing.T) {
	start := time.Now()
	for _, src := range []string{"10.0.0.1", "2001:db8::1"} {
		of := Tuple{Src: netip.MustParseAddr(src), Protocol: unix.IPPROTO_TCP}
		opens := Event{Kind: Updated, Entry: Entry{Original: of, TCPState: TCPEstablished, Status: SeenReply | Assured}}
		datagrams := opens
		datagrams.Entry.Original.Protocol, datagrams.Entry.TCPState, datagrams.Entry.Status = unix.IPPROTO_UDP, 0, SeenReply
		known, asked, ends, over := datagrams, opens, opens, opens
		known.Entry.Status |= Assured
		asked.ByThisProcess, ends.Entry.TCPState, over.Kind = true, tcpFinWait, Destroyed
		var p eventRate
		for n := range busyConnections {
			want := int64(calmMillis)
			if 5*n < sparseEvents {
				want = 0
			}
			if got := p.readDelayMillis(start.Add(sparseWindow - 1)); got != want {
				t.Fatalf("events gather for %d ms when %d connections begin in a second", got, n)
			}
			p.note([]Event{known, asked, ends, over, []Event{opens, datagrams}[n%2]}, start)
		}
		if got := p.readDelayMillis(start.Add(busyWindow - 1)); got != busyMillis {
			t.Errorf("events gather for %d ms when %d connections begin in a second", got, busyConnections)
		}
		if got := p.readDelayMillis(start.Add(busyWindow)); got != 0 {
			t.Errorf("events gather for %d ms a second after the last connection", got)
		}
	}
}
