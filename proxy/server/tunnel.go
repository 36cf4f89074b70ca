package server

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/proxy"
)

// half is one of a tunnel's two connections.
type half interface {
	net.Conn
	CloseWrite() error
}

// tunnel joins a client's connection to a partner's.
type tunnel struct {
	server          *Server
	client, partner half
	user, route     string
	from            netip.AddrPort // the client's address
	target          proxy.Target
	early           []byte // what the client sent before it was connected

	began          time.Time
	idleTimer      *time.Timer
	lastActive     atomic.Int64 // when data last passed, in nanoseconds since began
	sent, received atomic.Int64 // bytes to and from the partner
	why            atomic.Pointer[endReason]
}

// endReason is why a tunnel ended. The records use the same words as the gateways' audit log.
type endReason string

var (
	finished endReason = "fin"     // both sides ended it
	broken   endReason = "reset"   // one side broke it off
	idle     endReason = "timeout" // nothing passed for too long
	stopped  endReason = "stopped" // the proxy stopped
)

func newTunnel(s *Server, c *pendingClient, partner *net.TCPConn, route string) *tunnel {
	t := &tunnel{
		server: s, client: c.conn, partner: partner, user: c.User, route: route, from: c.from, target: c.Target, early: c.Early,
		began: time.Now(),
	}
	s.metrics.tunnels.Inc()
	s.records.begun(t)
	return t
}

// carry copies data in both directions until both have ended.
func (t *tunnel) carry() {
	defer context.AfterFunc(t.server.ended, func() { t.end(&stopped) })()
	t.idleTimer = time.AfterFunc(time.Hour, t.checkIdle)
	t.idleTimer.Reset(t.server.cfg.Idle)
	back := make(chan struct{})
	go func() {
		t.forward(t.client, t.partner, &t.received, &t.server.received)
		close(back)
	}()
	if len(t.early) > 0 {
		n, _ := t.partner.Write(t.early) // an error shows at the next write
		t.sent.Add(int64(n))
		t.server.sent.Add(int64(n))
		t.early = nil
	}
	t.forward(t.partner, t.client, &t.sent, &t.server.sent)
	<-back
	t.idleTimer.Stop()
	t.end(&finished)
	t.server.open.Add(-1)
	t.server.records.ended(t)
}

// end closes both halves. Only the first reason is kept.
func (t *tunnel) end(why *endReason) {
	t.why.CompareAndSwap(nil, why)
	t.client.Close()
	t.partner.Close()
}

// checkIdle ends the tunnel if it has been idle for too long, and otherwise sets the timer again.
func (t *tunnel) checkIdle() {
	left := t.server.cfg.Idle - time.Since(t.began) + time.Duration(t.lastActive.Load())
	if left <= 0 {
		t.end(&idle)
		return
	}
	t.idleTimer.Reset(left)
}

// forward copies everything from one half to the other, and then passes the EOF on as a half-close.
func (t *tunnel) forward(to, from half, count, total *atomic.Int64) {
	in := newInput(from)
	for {
		piece, err := in.next()
		if len(piece) > 0 {
			t.lastActive.Store(int64(time.Since(t.began)))
			n, writeErr := to.Write(piece)
			count.Add(int64(n))
			total.Add(int64(n))
			if writeErr != nil {
				err = writeErr
			}
		}
		in.done()
		if err == nil {
			continue
		}
		if !errors.Is(err, io.EOF) || to.CloseWrite() != nil {
			t.end(&broken)
		}
		return
	}
}
