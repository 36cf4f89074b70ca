package server

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/internal/escape"
	"github.com/sallyport/sallyport/proxy"
	"github.com/sallyport/sallyport/proxy/wire"
)

// longestUser limits how much of a refused user name is logged.
const longestUser = 80

// peekedConn is a connection whose first byte was read already. Read returns that byte again.
type peekedConn struct {
	net.Conn
	first []byte
}

func (b *peekedConn) Read(p []byte) (int, error) {
	if len(b.first) > 0 {
		n := copy(p, b.first)
		b.first = b.first[n:]
		return n, nil
	}
	return b.Conn.Read(p)
}

// readRequest reads the client's request and checks its credentials, after a TLS handshake if the client begins one.
func (s *Server) readRequest(c *pendingClient) error {
	conn := c.conn.socket
	b := &peekedConn{conn, make([]byte, 1)}
	// s.pending limits the clients that have not sent their request yet. Acquire returns nil if the limit is reached.
	release := s.pending.Acquire(c.from.Addr())
	if release == nil {
		_ = conn.SetReadDeadline(time.Now().Add(overflowTimeout))
		_, _ = io.ReadFull(conn, b.first) // the first byte shows the protocol for the refusal; without one, it is HTTP
		return wire.Reject(conn, b.first[0], proxy.Refuse(proxy.Full, "too many connections from %s have not sent a request yet: try again", c.from.Addr()))
	}
	defer release()
	// The write deadline is later than the read deadline, so that a client that is too slow can still be sent a refusal.
	now := time.Now()
	if err := errors.Join(conn.SetDeadline(now.Add(2*requestTimeout)), conn.SetReadDeadline(now.Add(requestTimeout))); err != nil {
		return err
	}
	// An error can be ignored here, because wire.Read gets the same timeout or EOF again, and handles it.
	n, _ := io.ReadFull(conn, b.first)
	b.first = b.first[:n]
	var in io.ReadWriter = b
	if n > 0 && wire.IsTLS(b.first[0]) {
		if s.cfg.TLS == nil {
			return wire.Reject(conn, b.first[0], proxy.Refuse(proxy.Malformed, "the client started TLS, but this proxy has no certificate: use an http:// proxy URL, or give the proxy --certificate"))
		}
		secure := tls.Server(b, s.cfg.TLS)
		if err := secure.Handshake(); err != nil {
			return proxy.Refuse(proxy.Malformed, "the TLS handshake with the client failed (%v): make the client trust the proxy's certificate, and use a hostname that the certificate lists", err)
		}
		c.conn.secure, in = secure, secure
	}
	ask, err := wire.Read(in, func(user, password string) *proxy.Refusal {
		c.User = escape.Brief(user, longestUser) // for the log, in case the client is refused
		return s.authenticate(c.from.Addr(), user, password)
	})
	if err == nil {
		c.ClientRequest = *ask
	}
	return err
}

// authenticate checks a client's credentials. A wrong password costs a second, and one address gets only maxPasswordChecks
// checks at a time, so that guessing over many connections is no faster.
func (s *Server) authenticate(client netip.Addr, user, password string) *proxy.Refusal {
	if s.cfg.CheckPassword == nil {
		return nil
	}
	if user == "" && password == "" {
		return proxy.Refuse(proxy.BadCredentials, "Proxy Authentication Required: configure the client with a user name and password for this proxy")
	}
	release := s.passwordChecks.Acquire(client)
	if release == nil { // the limit is reached, so wait for a turn
		ctx, cancel := context.WithTimeout(s.tunnelsCtx, requestTimeout/2)
		defer cancel()
		if release = s.passwordChecks.Wait(ctx, client); release == nil {
			return proxy.Refuse(proxy.BadCredentials, "too many wrong passwords come from %s: correct that client's credentials", client)
		}
	}
	defer release()
	if s.cfg.CheckPassword(user, password) {
		return nil
	}
	select {
	case <-time.After(time.Second):
	case <-s.tunnelsCtx.Done():
	}
	return proxy.Refuse(proxy.BadCredentials, "the name or the password is wrong: use the credentials of one of this proxy's users")
}
