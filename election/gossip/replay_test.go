package gossip

import (
	"context"
	"errors"
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/await"
)

// Somebody without the key has recorded what a member said, and sends it again when the member is elsewhere.
func TestOldDatagramsSilenceNobody(t *testing.T) {
	l := newLAN(t, 4)
	a, moving := l.start(0), l.start(2)
	await.True(t, "both see each other", func() bool { return a.sees("n2") && moving.sees("n0") })
	recorder, err := nsNetwork{l.hosts[3]}.listenUDP(l.addr(3)) // one of those that a member looks for
	if err != nil {
		t.Fatal(err)
	}
	defer recorder.Close()
	await.True(t, "n2 has some age", func() bool { return time.Since(moving.started) > 2*elderMargin })
	var recorded [][]byte
	buf := make([]byte, 1<<16)
	for len(recorded) < 3 {
		_ = moving.Broadcast([]byte("old"))
		n, from, err := recorder.ReadFromUDPAddrPort(buf)
		if err != nil {
			t.Fatal(err)
		}
		if from.Addr() == l.addr(2).Addr() {
			recorded = append(recorded, append([]byte(nil), buf[:n]...))
		}
	}
	l.cut(2) // so that no farewell gets out
	moving.stop()
	moved := netip.AddrPortFrom(netip.MustParseAddr("10.55.0.77"), 7946)
	l.run(l.hosts[2], "ip", "address", "flush", "dev", "eth0")
	l.run(l.hosts[2], "ip", "address", "add", "10.55.0.77/24", "dev", "eth0")
	l.heal(2)

	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for again := time.NewTicker(20 * time.Millisecond); ctx.Err() == nil; <-again.C {
			for _, datagram := range recorded {
				_, _ = recorder.WriteToUDPAddrPort(datagram, l.addr(0))
				_, _ = recorder.WriteToUDPAddrPort(datagram, moved)
			}
		}
	}()
	defer func() { cancel(); await.From(t, done) }()
	moving = l.start(2, func(c *Config) { c.Bind = moved })
	await.True(t, "it has heard its old self a hundred times", func() bool {
		if err := moving.Broadcast([]byte("new")); errors.Is(err, ErrNameTaken) {
			t.Fatal(err)
		}
		return moving.Counts().Refused > 100
	})
	hears(t, a, moving, "from elsewhere")
	if text, is := a.problem("Member n2", cluster.NameTaken); is {
		t.Errorf("nobody else is there: %s", text)
	}
}
