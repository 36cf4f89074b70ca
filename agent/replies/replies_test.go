package replies

import (
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/netns"
)

const steeredMark = 0x100

func anyMark(e *conntrack.Entry) uint32 { return e.Mark }

// watchedNode has a real conntrack table.
type watchedNode struct {
	*Watch
	t    *testing.T
	port uint16
}

func newWatchedNode(t *testing.T) *watchedNode {
	netns.Test(t)
	return &watchedNode{Watch: New(anyMark), t: t}
}

// open creates an unanswered entry.
func (n *watchedNode) open(protocol uint8) *conntrack.Entry {
	n.port++
	o := conntrack.Tuple{Protocol: protocol, Src: netip.MustParseAddr("10.244.1.10"), SrcPort: n.port, Dst: netip.MustParseAddr("203.0.113.5"), DstPort: 443}
	e := conntrack.Entry{Original: o, Reply: o.Inverse(), Mark: steeredMark, Timeout: time.Hour, TCPState: conntrack.TCPEstablished}
	if err := conntrack.Insert(e); err != nil {
		n.t.Fatal(err)
	}
	return &e
}

func (n *watchedNode) answer(e *conntrack.Entry) {
	e.Status = conntrack.SeenReply
	if err := conntrack.Update(conntrack.Entry{Original: e.Original, Status: e.Status, Timeout: 5 * 24 * time.Hour}); err != nil {
		n.t.Fatal(err)
	}
}

func TestEventsLeadToTheUnansweredFlows(t *testing.T) {
	n := newWatchedNode(t)
	n.Observe(n.open(unix.IPPROTO_TCP))
	latest := n.open(unix.IPPROTO_TCP)
	n.Observe(latest)
	if got := n.Check().Count(steeredMark); got != 2 {
		t.Errorf("%d connections are unanswered, want 2", got)
	}
	if n.answer(latest); n.Check().noteworthy() {
		t.Error("the note outlasts an answer")
	}
	n.open(unix.IPPROTO_TCP) // only a dump shows it
	if n.Check().unansweredTCP[steeredMark] > 1 {
		t.Error("the table is dumped although the latest connection was answered")
	}
	n.Observe(n.open(unix.IPPROTO_ESP))
	for range 2 {
		if got := n.Check().Portless; len(got) != 1 {
			t.Errorf("the flows without ports are %v, want one", got)
		}
	}
}

func TestUnansweredConnectionsAmongAnsweredOnesCauseNoDump(t *testing.T) {
	n := newWatchedNode(t)
	working := n.open(unix.IPPROTO_TCP)
	n.Observe(working)
	n.answer(working)
	const toADeadPartner = 100
	for range toADeadPartner {
		n.Observe(n.open(unix.IPPROTO_TCP))
	}
	n.Observe(working) // from the leak search's sample
	if flows := n.Check(); flows.noteworthy() || flows.unansweredTCP[steeredMark] == toADeadPartner {
		t.Errorf("the check has read %d unanswered connections, want only a sample, and no note", flows.unansweredTCP[steeredMark])
	}
}
