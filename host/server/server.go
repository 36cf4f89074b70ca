package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/trace"
	"github.com/sallyport/sallyport/internal/portowner"
)

// Program is the agent or gateway behind the HTTP endpoint.
type Program interface {
	Status(ctx context.Context) status.Status
	// Healthy returns an error while a loop of the program is stuck.
	Healthy() error
	// Ready returns an error until the program does its job.
	Ready() error
	// Trace returns what this host would do with a packet.
	Trace(ctx context.Context, q trace.Question, vip netip.Addr) TraceAnswer
	// Doctor returns the facts about this host that `sallyport doctor` checks.
	Doctor(ctx context.Context) doctor.Host
}

// Serve serves HTTP on addr until the context ends: /status, /trace, /doctor, /healthz, /readyz and /metrics, and for a gateway
// also its status page, POST /handover and POST /alone. Remote clients need the token in tokenFile for the endpoints that name
// pods. If tokenFile is "", those endpoints are for this host only. Serve binds immediately, so that a port conflict is an error
// at start.
//
// POST /handover moves a VIP to another gateway. POST /alone?confirm=true lets this gateway hold VIPs without a quorum, until a
// quorum is back. `sallyport alone` sends that request when the other gateways are down. Without confirm=true, the gateway only
// checks that it could run alone. Both endpoints accept requests only from root on this host.
func Serve(ctx context.Context, addr, tokenFile string, p Program, metrics *Metrics, log *slog.Logger) error {
	access := guard(tokenFile)
	if err := access.check(); err != nil {
		return err
	}
	listener, err := listen("--http", addr)
	if err != nil {
		return err
	}
	registry := NewRegistry(metrics, statusCollector{p})
	mux := http.NewServeMux()
	// sharedJSON builds one response for all concurrent requests, and reuses it for the given time.
	mux.HandleFunc("GET /status", access.protect(sharedJSON(0, func(ctx context.Context) any { return p.Status(ctx) })))
	mux.HandleFunc("GET /trace", access.protect(oneAtATime(serveTrace(p))))
	mux.HandleFunc("GET /doctor", access.protect(sharedJSON(time.Second, func(ctx context.Context) any { return p.Doctor(ctx) })))
	if paged, ok := p.(interface {
		Page() (document, events http.HandlerFunc)
	}); ok {
		document, events := paged.Page()
		mux.HandleFunc("GET /{$}", access.protectPage(document))
		mux.HandleFunc("GET /events", access.protectStream(events))
	}
	mux.HandleFunc("GET /healthz", healthHandler(p.Healthy))
	mux.HandleFunc("GET /readyz", healthHandler(p.Ready))
	if h, ok := p.(handoverProgram); ok {
		mux.HandleFunc("POST /handover", localProgramOnly(rootOnly(serveHandover(h))))
	}
	if a, ok := p.(aloneProgram); ok {
		mux.HandleFunc("POST /alone", localProgramOnly(rootOnly(serveAlone(a))))
	}
	if f, ok := p.(forwardingProgram); ok { // an agent passes requests on to the gateways outside the cluster
		mux.HandleFunc("GET "+OutsidePath("{name}", "/{path}"), access.protect(access.forward(f)))
	}
	// The metrics name no pods, and need no token. refuseRebinding guards against DNS rebinding by a web page.
	metricsPage := promhttp.HandlerFor(registry, promhttp.HandlerOpts{MaxRequestsInFlight: 8})
	mux.Handle("GET /metrics", refuseRebinding(withWriteDeadline(metricsPage)))
	if more, ok := p.(interface {
		Handlers() map[string]http.Handler
	}); ok {
		for pattern, h := range more.Handlers() {
			mux.Handle(pattern, refuseRebinding(h))
		}
	}
	return ServeOn(ctx, listener, "--http", mux, log)
}

// ServeOnly serves only the given handlers on addr until the context ends. flag names the flag that gave addr, for
// error messages.
func ServeOnly(ctx context.Context, flag, addr string, handlers map[string]http.Handler, log *slog.Logger) error {
	listener, err := listen(flag, addr)
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	for pattern, h := range handlers {
		mux.Handle(pattern, h)
	}
	return ServeOn(ctx, listener, flag, mux, log)
}

func listen(flag, addr string) (net.Listener, error) {
	listener, err := net.Listen("tcp", addr)
	if err == nil {
		return listener, nil
	}
	hint := "give ADDRESS:PORT"
	if errors.Is(err, syscall.EADDRINUSE) {
		hint = "give another address and port, or stop the process that uses it, and restart"
	}
	if _, port, parseErr := net.SplitHostPort(addr); parseErr == nil {
		if number, parseErr := strconv.ParseUint(port, 10, 16); parseErr == nil {
			err = portowner.PortTaken(err, "tcp", uint16(number))
		}
	}
	return nil, fmt.Errorf("listen for %s %s: %w (%s)", flag, addr, err, hint)
}

// ServeOn serves HTTP on a listener until the context ends. flag names the listener in errors.
func ServeOn(ctx context.Context, listener net.Listener, flag string, handler http.Handler, log *slog.Logger) error {
	server := &http.Server{
		Handler: handler, ReadHeaderTimeout: readHeaderTimeout, IdleTimeout: 2 * time.Minute,
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelWarn),
	}
	stop := context.AfterFunc(ctx, func() { server.Close() })
	defer stop()
	if err := server.Serve(limitConnections(listener)); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve %s %s: %w", flag, listener.Addr(), err)
	}
	return nil
}

// healthHandler serves a health check: 200 if check returns nil, and otherwise 503 with the error.
func healthHandler(check func() error) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		if err := check(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	}
}
