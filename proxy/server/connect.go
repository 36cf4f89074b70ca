package server

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"
	"time"

	"github.com/sallyport/sallyport/proxy"
)

// connectTimeout covers resolving the target and connecting to it.
const connectTimeout = 10 * time.Second

// KeepAlive notices within two minutes that the other end of a silent connection has gone.
var KeepAlive = net.KeepAliveConfig{Enable: true, Idle: time.Minute, Interval: 15 * time.Second, Count: 4}

// connect dials the target and answers the client. The result, a tunnel, joins the client's connection to the partner's. It
// counts towards the limit of open tunnels from the start of the dial.
func (s *Server) connect(c *pendingClient) (*tunnel, error) {
	partner, route, refusal := s.openTarget(c.Target)
	// A failure to answer an accepted client is ignored here, because the tunnel's first read or write then fails too.
	_ = c.conn.socket.SetDeadline(time.Now().Add(requestTimeout))
	err := c.Answer(refusal)
	if refusal != nil {
		return nil, errors.Join(refusal, err)
	}
	_ = c.conn.socket.SetDeadline(time.Time{})
	return newTunnel(s, c, partner, route), nil
}

// openTarget checks the limit of tunnels, and dials the target if the proxy's EgressRoute allows it. route is the name of that
// EgressRoute.
func (s *Server) openTarget(to proxy.Target) (_ *net.TCPConn, route string, refusal *proxy.Refusal) {
	allowed, err := s.cfg.Allowed()
	if err != nil {
		return nil, "", proxy.Refuse(proxy.NotReady, "%v", err)
	}
	if s.open.Add(1) > int64(s.cfg.MaxTunnels) {
		refusal = proxy.Refuse(proxy.Full, "%d tunnels are open: try again, or raise the proxy's limit of tunnels", s.cfg.MaxTunnels)
	} else {
		ctx, cancel := context.WithTimeout(s.tunnelsCtx, connectTimeout)
		defer cancel()
		var conn *net.TCPConn
		if conn, refusal = dial(ctx, to, allowed); refusal == nil {
			return conn, allowed.Route, nil
		}
	}
	s.open.Add(-1)
	return nil, "", refusal
}

// dial resolves the target, and connects to the first allowed address that answers. It dials the address that was checked,
// never the name, which could resolve to another address the second time.
func dial(ctx context.Context, t proxy.Target, allowed *proxy.Allowed) (*net.TCPConn, *proxy.Refusal) {
	addrs := []netip.Addr{t.Addr}
	if t.Name != "" {
		if refusal := allowed.Name(t); refusal != nil {
			return nil, refusal
		}
		var err error
		// The dot keeps the resolver from trying the name within the cluster's domains first.
		if addrs, err = net.DefaultResolver.LookupNetIP(ctx, "ip", t.Name+"."); err != nil {
			return nil, proxy.Refuse(proxy.Unresolved, "%s has no address (%s): correct the name, or check the proxy's DNS server", t.Name, reason(err))
		}
	}
	addrs, refusal := allowed.FilterAddrs(t, addrs)
	if refusal != nil {
		return nil, refusal
	}
	conn, err := dialFirst(ctx, addrs, func(ctx context.Context, addr netip.Addr) (net.Conn, error) {
		return (&net.Dialer{KeepAliveConfig: KeepAlive}).DialContext(ctx, "tcp", netip.AddrPortFrom(addr, t.Port).String())
	})
	if err == nil {
		return conn.(*net.TCPConn), nil
	}
	if errors.Is(err, syscall.ECONNREFUSED) {
		return nil, proxy.Refuse(proxy.ConnectionRefused, "%s refuses the connection: check that it listens on this port, and allows EgressRoute %s's VIP", t, allowed.Route)
	}
	return nil, proxy.Refuse(proxy.Unanswered, "%s does not answer (%s): check that it allows EgressRoute %s's VIP, and that a gateway holds the VIP", t, reason(err), allowed.Route)
}

// reason returns an error's text without the name and addresses, which the refusal has already.
func reason(err error) string {
	var dns *net.DNSError
	var op *net.OpError
	switch {
	case errors.As(err, &dns):
		return dns.Err
	case errors.As(err, &op):
		return op.Err.Error()
	}
	return err.Error()
}
