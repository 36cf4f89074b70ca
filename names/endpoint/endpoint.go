// Package endpoint serves a VIP's names to standby gateways and agents, and has the client for that. It listens at the
// VIP itself: a host that cannot reach the VIP has no use for the names.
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
	// pollTimeout is how long a request waits for a change.
	pollTimeout = 10 * time.Second
	// Silence is the longest gap between two requests of an agent that still follows the names.
	Silence = 3 * pollTimeout
	// mostWaiting requests may wait at a time, and mostOfOneHost from any one host: its agent, its gateway, and
	// questions for names under wildcards.
	mostWaiting, mostOfOneHost = 8192, 64
	// readTimeout is how long a client may take to read an answer.
	readTimeout = 30 * time.Second
	// mostBytes limits an answer. It has room for a thousand names with a thousand addresses each.
	mostBytes = 128 << 20
)

// list is the body of an answer.
type list struct {
	Now time.Time `json:"now"` // by the holder's clock, like the book's times
	names.Book
}

// Server serves the names whose addresses are in the kernel.
type Server struct {
	// InForce returns the VIP's book, its version, and a channel that is closed when the version changes.
	InForce func(vip netip.Addr) (names.Book, uint64, <-chan struct{})
	// Ask resolves a name under a wildcard. It returns when the name's addresses are in force.
	Ask func(ctx context.Context, vip netip.Addr, name string) error
	// Heard is called each time an agent asks for the book. It may be nil.
	Heard func(vip, agent netip.Addr)
	Log   *slog.Logger

	waiting *places.Places
}

// Run serves the VIP's names at the address that moves with it, until the context ends. It can listen before the host
// has that address.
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
	server := &http.Server{
		Handler: mux, ReadHeaderTimeout: readTimeout, IdleTimeout: 2 * pollTimeout,
		ErrorLog: slog.NewLogLogger(s.Log.Handler(), slog.LevelDebug),
	}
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
	ctx, cancel := context.WithTimeout(r.Context(), pollTimeout)
	defer cancel()
	for {
		book, version, news := s.InForce(vip)
		tag := strconv.Quote(strconv.FormatUint(version, 16))
		if r.Header.Get("If-None-Match") != tag {
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("ETag", tag)
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(readTimeout))
			_ = json.NewEncoder(w).Encode(list{Now: time.Now(), Book: book}) // fails only if the client went away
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
