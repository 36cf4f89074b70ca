// Package reflector answers each client with one line, the client's address and port as the server sees them. That is
// what a partner's firewall would see.
package reflector

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sync/errgroup"
)

// minRequestSize is the minimum size of a datagram that gets a reply. No reply is longer, so the server cannot amplify traffic
// towards a forged source.
const minRequestSize = 64

// UDPRequest returns a datagram that the server answers.
func UDPRequest() []byte { return make([]byte, minRequestSize) }

// Server answers on TCP and UDP.
type Server struct {
	tcp *net.TCPListener
	udp *net.UDPConn
	log *slog.Logger
}

// Listen binds the address, "ADDRESS:PORT" or ":PORT", for TCP and UDP.
func Listen(addr string, log *slog.Logger) (*Server, error) {
	at, err := net.ResolveTCPAddr("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("--listen %s: %w: give ADDRESS:PORT or :PORT", addr, err)
	}
	s := &Server{log: log}
	if s.tcp, err = net.ListenTCP("tcp", at); err != nil {
		return nil, fmt.Errorf("--listen %s: %w: give an address of this host and a free port", addr, err)
	}
	at, _ = s.tcp.Addr().(*net.TCPAddr) // has the chosen port, if 0 was given
	if s.udp, err = net.ListenUDP("udp", &net.UDPAddr{IP: at.IP, Port: at.Port, Zone: at.Zone}); err != nil {
		s.tcp.Close()
		return nil, fmt.Errorf("--listen %s: %w: give an address of this host and a free port", addr, err)
	}
	// A UDP reply must come from the address that the request went to, so have the kernel report each datagram's destination.
	// The dns package's session functions in serveUDP use it. Errors are ignored: on a socket of one family, one of the calls
	// fails.
	_ = ipv4.NewPacketConn(s.udp).SetControlMessage(ipv4.FlagDst, true)
	_ = ipv6.NewPacketConn(s.udp).SetControlMessage(ipv6.FlagDst, true)
	return s, nil
}

// Addr returns the address that the server listens on.
func (s *Server) Addr() netip.AddrPort {
	at, _ := netip.ParseAddrPort(s.tcp.Addr().String())
	return at
}

// Run serves until the context ends.
func (s *Server) Run(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { s.tcp.Close(); s.udp.Close() })()
	g := new(errgroup.Group)
	g.Go(func() error { return s.serveTCP(ctx) })
	g.Go(s.serveUDP)
	return g.Wait()
}

// answer logs a client's address, and returns the line to send to that client.
func (s *Server) answer(network string, to netip.AddrPort) []byte {
	to = netip.AddrPortFrom(to.Addr().Unmap(), to.Port())
	s.log.Info("seen", "source", to.String(), "network", network)
	return []byte(to.String() + "\n")
}

func (s *Server) serveTCP(ctx context.Context) error {
	var open errgroup.Group
	open.SetLimit(maxOpenConns)
	for {
		conn, err := s.tcp.AcceptTCP()
		if errors.Is(err, net.ErrClosed) {
			return open.Wait()
		}
		if err != nil {
			s.log.Warn("cannot accept a connection", "error", err)
			time.Sleep(100 * time.Millisecond) // if file descriptors have run out, Accept would fail again at once
			continue
		}
		to, _ := netip.ParseAddrPort(conn.RemoteAddr().String())
		_ = conn.SetDeadline(time.Now().Add(5 * time.Second))
		_, _ = conn.Write(s.answer("tcp", to)) // the line fits any send buffer: it does not block
		// The client may ask to keep the connection open. Beyond maxOpenConns, it only gets its address.
		if !open.TryGo(func() error { serveKeepOpen(ctx, conn); return nil }) {
			conn.Close()
		}
	}
}

func (s *Server) serveUDP() error {
	buf := make([]byte, 2048)
	for {
		n, session, err := dns.ReadFromSessionUDP(s.udp, buf)
		if errors.Is(err, net.ErrClosed) {
			return nil
		}
		if err != nil || n < minRequestSize {
			continue
		}
		from, _ := netip.ParseAddrPort(session.RemoteAddr().String())
		_, _ = dns.WriteToSessionUDP(s.udp, s.answer("udp", from), session)
	}
}
