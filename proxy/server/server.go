package server

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/internal/semaphore"
	"github.com/sallyport/sallyport/proxy"
	"github.com/sallyport/sallyport/proxy/wire"
)

// Config of a proxy. A "tunnel" here is one client's TCP connection through the proxy to a target.
type Config struct {
	// Allowed returns the targets that clients may reach, or why they may reach none.
	Allowed func() (*proxy.Allowed, error)
	// CheckPassword checks a name and password; nil: anyone who reaches the proxy may use it.
	CheckPassword func(user, password string) bool
	// TLS is for the clients that begin a TLS handshake; nil: they are refused.
	TLS *tls.Config
	// MaxTunnels is how many tunnels may be open at a time.
	MaxTunnels int
	// Idle is how long a tunnel may carry nothing before it is closed.
	Idle time.Duration
	// Linger is how long new clients are still accepted after Run's context ends, because load balancers learn of the
	// stop late.
	Linger time.Duration
	// Drain is how long open tunnels then have to end by themselves.
	Drain time.Duration
	// Records gets a line of JSON at the beginning and at the end of each tunnel.
	Records io.Writer
	Log     *slog.Logger
}

// Listener accepts the clients of a proxy.
type Listener struct {
	net.Listener
	// To is the fixed target of all its clients, which makes the listener a "forward". If it is nil, each client names its own.
	To *proxy.Target
}

const (
	// requestTimeout is how long a client may take to send its request.
	requestTimeout = 10 * time.Second
	// overflowTimeout applies to a client that is refused because maxPending is reached. The proxy waits that long for its first
	// byte, which shows in which protocol to refuse it.
	overflowTimeout = 250 * time.Millisecond
	// These limit the clients that have not sent their request yet, in all and for one address. The second limit is
	// high because node ports and Services may give many clients the same address.
	maxPending, maxPendingPerAddr = 4096, 3072
	// maxPasswordChecks is how many password checks from one address may run at a time. A wrong password keeps its slot during a
	// delay, which slows guessing down. While all slots are taken, further clients from that address wait, even with the right
	// password.
	maxPasswordChecks = 16
	// refusalLinger is how long a refused client has to read its refusal and close the connection.
	refusalLinger = time.Second
	// maxDiscardBytes is how much is read and discarded from a refused client that keeps sending. Many HTTP clients
	// read the response only after their upload.
	maxDiscardBytes = 16 << 20
)

// Server is a proxy.
type Server struct {
	cfg            Config
	records        records
	metrics        *metrics
	pending        *semaphore.Semaphore // limits the clients that have not sent their request yet
	passwordChecks *semaphore.Semaphore // limits the concurrent password checks
	clients        sync.WaitGroup
	forwards       sync.Map         // the open tunnels of forwards
	denied         deniedNamespaces // the namespaces whose pods a forward has recently refused
	delayed        delayedClients   // clients of forwards that wait until their pod is known
	stopping       atomic.Bool
	open           atomic.Int64 // tunnels, with those that are being opened
	// Bytes to and from partners.
	sent, received atomic.Int64
	// Calling end cancels tunnelsCtx, which closes all tunnels that are still open.
	tunnelsCtx context.Context
	end        context.CancelFunc
}

// New returns a proxy. It starts nothing.
func New(cfg Config) *Server {
	s := &Server{
		cfg: cfg, records: records{to: cfg.Records},
		pending: semaphore.New(maxPending, maxPendingPerAddr), passwordChecks: semaphore.New(maxPending, maxPasswordChecks),
	}
	s.metrics = newMetrics(s)
	s.tunnelsCtx, s.end = context.WithCancel(context.Background())
	return s
}

// Stopping reports whether the proxy is shutting down, so that new clients should go elsewhere.
func (s *Server) Stopping() bool { return s.stopping.Load() }

// Run accepts clients at all listeners until Linger after the context ends. Then it waits for the open tunnels, and closes
// those that are left after Drain.
func (s *Server) Run(ctx context.Context, listeners ...Listener) {
	defer s.end()
	var accepting sync.WaitGroup
	for _, d := range listeners {
		accepting.Go(func() { s.accept(d) })
	}
	<-ctx.Done()
	s.stopping.Store(true)
	time.Sleep(s.cfg.Linger)
	for _, d := range listeners {
		d.Close()
	}
	accepting.Wait()
	if n := s.open.Load(); n > 0 {
		s.cfg.Log.Info("draining open tunnels", "tunnels", n, "time", s.cfg.Drain.String())
	}
	defer time.AfterFunc(s.cfg.Drain, s.end).Stop()
	s.clients.Wait()
}

func (s *Server) accept(d Listener) {
	for {
		conn, err := d.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil: // such as running out of file descriptors
			s.cfg.Log.Warn("the proxy cannot accept a connection", "error", err)
			time.Sleep(100 * time.Millisecond)
		default:
			s.clients.Go(func() { s.serve(conn.(*net.TCPConn), d.To) })
		}
	}
}

// pendingClient is a client that has no tunnel yet.
type pendingClient struct {
	wire.ClientRequest
	conn *tunnelConn
	from netip.AddrPort
}

// serve connects one client, or tells it why not.
func (s *Server) serve(conn *net.TCPConn, to *proxy.Target) {
	c := &pendingClient{conn: newTunnelConn(conn), from: conn.RemoteAddr().(*net.TCPAddr).AddrPort()}
	c.from = netip.AddrPortFrom(c.from.Addr().Unmap(), c.from.Port())
	var err error
	if to != nil {
		c.Target = *to
		s.awaitView(c.from.Addr()) // waits if the client may be a new pod whose namespace is not known yet
		if refusal := s.checkForwardClient(c.from.Addr()); refusal != nil {
			err = refusal
		}
	} else {
		err = s.readRequest(c)
	}
	if err == nil {
		var t *tunnel
		if t, err = s.connect(c); err == nil {
			// Copy in a new goroutine to save memory: it needs only a quarter of the stack that this one has grown to.
			if to != nil {
				s.clients.Go(t.copyForward)
			} else {
				s.clients.Go(t.copyBothWays)
			}
			return
		}
	}
	var refusal *proxy.Refusal
	if errors.As(err, &refusal) { // otherwise the client has gone
		s.refused(c.from, c.User, c.Target, refusal)
	}
	if to != nil {
		// A forward has no protocol for a refusal, and its client would take a FIN for an empty response.
		c.conn.reset()
		return
	}
	if refusal != nil {
		drainRefused(c.conn)
	}
	c.conn.close()
}

// refused counts and logs a refusal.
func (s *Server) refused(client netip.AddrPort, user string, to proxy.Target, why *proxy.Refusal) {
	s.metrics.refused.WithLabelValues(string(why.Reason)).Inc()
	target := ""
	if to.Port != 0 {
		target = to.String()
	}
	s.cfg.Log.Info("refused", "reason", why.Reason, "message", why.Message, "client", client.String(), "user", user, "target", target)
}

// drainRefused lets a client read its refusal. Closing a connection with unread data resets it, and the client would
// lose the answer.
func drainRefused(conn *tunnelConn) {
	_ = conn.socket.SetDeadline(time.Now().Add(refusalLinger))
	_ = conn.CloseWrite()
	_, _ = io.CopyN(io.Discard, conn, maxDiscardBytes)
}
