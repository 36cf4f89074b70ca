package server

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// tunnelConn is one of the two TCP connections of a proxy's tunnel: the client's or the partner's.
type tunnelConn struct {
	socket *socket
	secure *tls.Conn // on top of socket; nil without TLS
}

// newTunnelConn sets SO_LINGER to 0, so that closing the connection resets it by default. The kernel then also resets it if the
// proxy is killed, and the peer does not take a truncated stream for a complete one.
func newTunnelConn(conn *net.TCPConn) *tunnelConn {
	_ = conn.SetLinger(0)
	raw, _ := conn.SyscallConn() // fails only for a nil connection
	return &tunnelConn{socket: &socket{Conn: conn, tcp: conn, raw: raw}}
}

func (h *tunnelConn) Read(p []byte) (int, error) {
	if h.secure != nil {
		return h.secure.Read(p)
	}
	return h.socket.Read(p)
}

func (h *tunnelConn) Write(p []byte) (int, error) {
	if h.secure != nil {
		return h.secure.Write(p)
	}
	return h.socket.Write(p)
}

// CloseWrite sends a FIN, after close_notify if the connection has TLS.
func (h *tunnelConn) CloseWrite() error {
	if h.secure != nil {
		if err := h.secure.CloseWrite(); err != nil {
			return err
		}
	}
	return h.socket.tcp.CloseWrite()
}

// close closes the connection without a reset.
func (h *tunnelConn) close() {
	_ = h.socket.tcp.SetLinger(-1)
	h.socket.Close()
}

// reset sends a RST. It bypasses TLS, whose close_notify would announce a complete stream.
func (h *tunnelConn) reset() { h.socket.Close() }

// queued returns how many written bytes the peer has yet to acknowledge, or 0 if the connection is gone.
func (h *tunnelConn) queued() (n int) {
	if !h.socket.gone() {
		_ = h.socket.raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) })
	}
	return n
}

// flush waits until the peer has acknowledged all written bytes, or the connection is gone. It polls, because the
// kernel has no event for an empty send queue.
func (h *tunnelConn) flush() {
	for pause := time.Millisecond; h.queued() > 0; pause = min(2*pause, 100*time.Millisecond) {
		time.Sleep(pause)
	}
}

// socket is a TCP connection whose reader always learns of a reset. The kernel reports a reset only once: if a write
// gets the error, later reads return EOF as if the peer had sent a FIN.
type socket struct {
	net.Conn
	tcp *net.TCPConn
	raw syscall.RawConn

	writing sync.Mutex // held during a write; guards broken
	broken  error      // the error that a write has received
}

func (s *socket) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	if errors.Is(err, io.EOF) {
		err = s.eof()
	}
	return n, err
}

func (s *socket) Write(p []byte) (int, error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	n, err := s.Conn.Write(p)
	// EPIPE means that a FIN came before the RST (tcp_reset in net/ipv4/tcp_input.c), or that an earlier call has already got
	// the real error. Neither makes a later EOF false, so EPIPE is not stored.
	if err != nil && !errors.Is(err, unix.EPIPE) {
		s.broken = err
	}
	return n, err
}

// SetWriteDeadline does nothing. crypto/tls calls it to give close_notify five seconds, which is too little if the send buffer
// is full. SetDeadline and the tunnel's idle timeout still limit writes.
func (s *socket) SetWriteDeadline(time.Time) error { return nil }

// eof returns io.EOF if a read of zero bytes stands for a FIN, and otherwise the error that a write received.
func (s *socket) eof() error {
	if !s.gone() {
		return io.EOF
	}
	s.writing.Lock() // this cannot wait long, because no write blocks on a connection that is gone
	defer s.writing.Unlock()
	if s.broken != nil {
		return s.broken
	}
	return io.EOF
}

// gone reports whether the connection was reset, has timed out, or is closed in both directions.
func (s *socket) gone() bool {
	gone := true
	_ = s.raw.Control(func(fd uintptr) {
		info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		gone = err != nil || info.State == unix.BPF_TCP_CLOSE // the same number as TCP_CLOSE, which package unix lacks
	})
	return gone
}
