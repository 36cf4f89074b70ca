// Package endpoint serves the names of a VIP at that VIP, to gateways that stand by and to agents, and is their client.
// Who cannot reach the VIP has no use for the names.
package endpoint

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/places"
	"github.com/sallyport/sallyport/names"
)

const (
	path = "/names"
	// hold is how long a request waits for news.
	hold = 10 * time.Second
	// Silence is for how long an agent that follows is not heard at most.
	Silence = 3 * hold
	// mostWaiting requests, of which one host has a few: an agent, a gateway, and questions for names of wildcards.
	mostWaiting, mostOfOneHost = 8192, 64
	// readTimeout is how long a client may take to read an answer.
	readTimeout = 30 * time.Second
	// mostBytes of an answer: a thousand names with a thousand addresses each.
	mostBytes = 128 << 20
)

// list is what is served.
type list struct {
	Now time.Time `json:"now"` // by the holder's clock, which the book's times are of
	names.Book
}

// Server serves what is in force.
type Server struct {
	// InForce is the book of the VIP, its version, and what is closed when there is another.
	InForce func(vip netip.Addr) (names.Book, uint64, <-chan struct{})
	// Ask has a name resolved that a wildcard takes. It returns when its addresses are in force.
	Ask func(ctx context.Context, vip netip.Addr, name string) error
	// Heard is told of each agent that follows; nil for nobody.
	Heard func(vip, agent netip.Addr)
	Log   *slog.Logger

	waiting *places.Places
}

// Run serves the VIP at the address that moves with it until the context ends. It listens before the host has the address.
func (s *Server) Run(ctx context.Context, vip netip.Addr, at netip.AddrPort) error {
	free := net.ListenConfig{Control: func(network, _ string, c syscall.RawConn) (err error) {
		level, option := unix.IPPROTO_IP, unix.IP_FREEBIND
		if network == "tcp6" {
			level, option = unix.IPPROTO_IPV6, unix.IPV6_FREEBIND
		}
		return errors.Join(c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), level, option, 1) }), err)
	}}
	listener, err := free.Listen(ctx, "tcp", at.String())
	if err != nil {
		return fmt.Errorf("listen for --names-port: %w", err)
	}
	s.waiting = places.New(mostWaiting, mostOfOneHost)
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) { s.serve(w, r, vip) })
	server := &http.Server{Handler: mux, ReadHeaderTimeout: readTimeout, IdleTimeout: 2 * hold, ErrorLog: slog.NewLogLogger(s.Log.Handler(), slog.LevelDebug)}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve the names of %s: %w", vip, err)
	}
	return nil
}

func (s *Server) serve(w http.ResponseWriter, r *http.Request, vip netip.Addr) {
	from, _ := netip.ParseAddrPort(r.RemoteAddr)
	leave := s.waiting.Take(from.Addr())
	if leave == nil {
		w.Header().Set("Retry-After", "1")
		http.Error(w, "too many wait already", http.StatusServiceUnavailable)
		return
	}
	defer leave()
	if name := r.URL.Query().Get("name"); name != "" {
		if err := s.Ask(r.Context(), vip, name); err != nil {
			http.Error(w, err.Error(), http.StatusNotFound)
			return
		}
		w.WriteHeader(http.StatusNoContent)
		return
	}
	if s.Heard != nil && r.UserAgent() == Agent {
		s.Heard(vip, from.Addr().Unmap())
	}
	ctx, cancel := context.WithTimeout(r.Context(), hold)
	defer cancel()
	for {
		book, version, news := s.InForce(vip)
		tag := strconv.Quote(strconv.FormatUint(version, 16))
		if r.Header.Get("If-None-Match") != tag {
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("ETag", tag)
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(readTimeout))
			_ = json.NewEncoder(w).Encode(list{Now: time.Now(), Book: book}) // the client went away
			return
		}
		select {
		case <-news:
		case <-ctx.Done():
			w.WriteHeader(http.StatusNotModified)
			return
		}
	}
}
