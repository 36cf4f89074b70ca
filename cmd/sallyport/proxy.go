//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/signal"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	hostserver "github.com/sallyport/sallyport/host/server"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/proxy"
	"github.com/sallyport/sallyport/proxy/server"
)

func proxyCommand() *cobra.Command {
	var f proxyFlags
	cmd := &cobra.Command{
		Use:   "proxy",
		Short: "Run an HTTP CONNECT and SOCKS5 proxy for clients that cannot be steered",
		Long: `Serves HTTP CONNECT, requests for http:// URLs and SOCKS5 on one port, also over TLS if it
has a certificate. Clients can reach only the destinations of one EgressRoute. The proxy
runs in an unprivileged pod that the route selects, so its connections are SNATed to the VIP.`,
		Example: `  sallyport proxy --route payments --users /etc/proxy/users --source dir:/etc/sallyport
  curl --proxy http://legacy:PASSWORD@192.0.2.1:3128 https://api.partner.example/`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			log, err := daemonLogger(cmd)
			if err != nil {
				return err
			}
			p, err := f.resolve(cmd.OutOrStdout(), log)
			if err != nil {
				return err
			}
			// Draining open tunnels can take long, so a second signal kills the process at once.
			defer context.AfterFunc(cmd.Context(), func() { signal.Reset(os.Interrupt, unix.SIGTERM) })()
			return p.run(cmd.Context())
		},
	}
	f.register(cmd.Flags())
	return cmd
}

// run serves clients until stop ends and the open tunnels have drained. The cache of the cluster state (p.view) and the HTTP
// endpoints keep running until then.
func (p *resolvedProxy) run(stop context.Context) error {
	ctx, cancel := context.WithCancel(context.WithoutCancel(stop))
	defer cancel()
	listeners, err := p.listen(ctx)
	if err != nil {
		return err
	}
	registry := hostserver.NewRegistry(p.server)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return p.view.Run(ctx) })
	g.Go(func() error {
		return hostserver.ServeOnly(ctx, "--http", p.http, map[string]http.Handler{
			"GET /healthz": healthEndpoint(p.server.Stuck), "GET /readyz": healthEndpoint(p.ready),
			"GET /status":  http.HandlerFunc(p.serveStatus),
			"GET /metrics": promhttp.HandlerFor(registry, promhttp.HandlerOpts{MaxRequestsInFlight: 8}),
		}, p.log)
	})
	g.Go(func() error {
		defer cancel()
		accepting, stopAccepting := context.WithCancel(stop)
		defer stopAccepting()
		defer context.AfterFunc(ctx, stopAccepting)() // another goroutine of the group has failed
		p.server.Run(accepting, listeners...)
		return nil
	})
	return g.Wait()
}

// ready returns an error while clients should go to another proxy: while this one is stopping, has not read the cluster state, or
// does not know the pod CIDRs. Without the pod CIDRs it refuses all clients. Being unready then stops a rolling upgrade, and the
// old proxy keeps serving.
//
// If the EgressRoute is missing, the proxy stays ready. No other proxy would do better, and this one tells its clients what is
// wrong.
func (p *resolvedProxy) ready() error {
	if p.server.Stopping() {
		return errors.New("stopping: draining open tunnels")
	}
	if _, err := p.allowed(); errors.Is(err, errNoView) || errors.Is(err, proxy.ErrPodsUnknown) {
		return err
	}
	return nil
}

// serveStatus answers only on the loopback, where a port-forward arrives. The port itself is open to every pod, because it also
// serves the metrics.
func (p *resolvedProxy) serveStatus(w http.ResponseWriter, r *http.Request) {
	if from, err := netip.ParseAddrPort(r.RemoteAddr); err != nil || !from.Addr().IsLoopback() {
		http.Error(w, "/status is served only on the loopback", http.StatusForbidden)
		return
	}
	node, _ := os.Hostname()
	_ = json.NewEncoder(w).Encode(status.Status{
		Program: "proxy", Node: node, Version: version(), Live: p.view.Live(), Problems: p.server.Problems(),
	})
}

func healthEndpoint(check func() error) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		if err := check(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	}
}

// listen opens all ports up front, so that a port in use fails the start.
func (p *resolvedProxy) listen(ctx context.Context) ([]server.Listener, error) {
	var listeners []server.Listener
	config := net.ListenConfig{KeepAliveConfig: server.KeepAlive}
	for address, target := range p.listeners { // target is nil where each client names its own
		listener, err := config.Listen(ctx, "tcp", address)
		if err != nil {
			for _, opened := range listeners {
				opened.Close()
			}
			return nil, fmt.Errorf("listen on %s: %w: give another port, or stop the process that uses it", address, err)
		}
		listeners = append(listeners, server.Listener{Listener: listener, To: target})
		serves := "HTTP CONNECT and SOCKS5"
		if target != nil {
			serves = target.String()
		}
		p.log.Info("listening", "address", listener.Addr().String(), "for", serves)
	}
	return listeners, nil
}
