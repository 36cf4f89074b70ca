package recorder

import (
	"log/slog"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/gateway/audit"
)

func TestAnObservationSaysWhetherItsConnectionIsReplicated(t *testing.T) {
	pod, vip, partner := netip.MustParseAddr("10.244.1.10"), netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("203.0.113.5")
	a := New(Config{}, 51, nil, slog.New(slog.DiscardHandler))
	const closeWait = conntrack.TCPEstablished + 2
	for name, c := range map[string]struct {
		event           conntrack.Event
		protocol, state uint8
		status          uint32
		kind            audit.Kind // 0: the event is not queued
		local           bool
	}{
		"a first datagram":  {conntrack.Event{Kind: conntrack.New}, unix.IPPROTO_UDP, 0, 0, audit.Began, true},
		"its answer":        {conntrack.Event{Kind: conntrack.Updated}, unix.IPPROTO_UDP, 0, conntrack.SeenReply, audit.Answered, false},
		"answered SCTP":     {conntrack.Event{Kind: conntrack.Updated}, unix.IPPROTO_SCTP, 0, conntrack.SeenReply, audit.Answered, true},
		"a SYN-ACK":         {conntrack.Event{Kind: conntrack.Updated}, unix.IPPROTO_TCP, conntrack.TCPEstablished - 1, conntrack.SeenReply, 0, true},
		"a handshake's end": {conntrack.Event{Kind: conntrack.Updated}, unix.IPPROTO_TCP, conntrack.TCPEstablished, conntrack.SeenReply, audit.Answered, false},
		"a pickup's answer": {conntrack.Event{Kind: conntrack.Updated}, unix.IPPROTO_TCP, 0, conntrack.SeenReply, audit.Answered, false},
		"a half-closed copy": {
			conntrack.Event{Kind: conntrack.New, ByThisProcess: true}, unix.IPPROTO_TCP, closeWait, conntrack.SeenReply, audit.Began, false,
		},
		"a new timeout": {conntrack.Event{Kind: conntrack.Updated, ByThisProcess: true}, unix.IPPROTO_UDP, 0, conntrack.SeenReply, 0, false},
	} {
		c.event.Entry = conntrack.Entry{
			Zone: 51, TCPState: c.state, Status: c.status,
			Original: conntrack.Tuple{Src: pod, Dst: partner, SrcPort: 9, DstPort: 443, Protocol: c.protocol},
			Reply:    conntrack.Tuple{Src: partner, Dst: vip, SrcPort: 443, DstPort: 9, Protocol: c.protocol},
		}
		if obs, _ := a.observation(&c.event); obs.Kind != c.kind || obs.Local != c.local {
			t.Errorf("%s: kind %d and local %t, want %d and %t", name, obs.Kind, obs.Local, c.kind, c.local)
		}
	}
}
