//go:build linux

package main

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/sallyport/sallyport/host/check"
	"github.com/sallyport/sallyport/host/source/kube"
	"github.com/sallyport/sallyport/host/source/manifest"
	"github.com/sallyport/sallyport/host/view"
	"github.com/sallyport/sallyport/proxy"
	"github.com/sallyport/sallyport/proxy/secrets"
	"github.com/sallyport/sallyport/proxy/server"
)

// proxyFlags are the flags of "sallyport proxy", an HTTP CONNECT and SOCKS5 proxy to the destinations of one EgressRoute.
type proxyFlags struct {
	route, namespace             string
	source, kubeconfig, stateDir string
	internalCIDRs, podIPs        []string
	listen, http                 string
	users, certificate           string
	anyone                       bool
	forwards, forwardFrom        []string
	maxTunnels                   int
	idle, linger, drain          time.Duration
}

func (p *proxyFlags) register(f *pflag.FlagSet) {
	f.StringVar(&p.route, "route", "", "EgressRoute whose destinations clients may reach")
	f.StringVar(&p.namespace, "namespace", "", "namespace of this proxy's pod, which the route must allow; default: none")
	f.StringVar(&p.source, "source", "", "where to read routes, nodes and namespaces: kube (the API server), or dir:PATH (a directory of YAML files)")
	f.StringVar(&p.kubeconfig, "kubeconfig", "", "kubeconfig file; default: the pod's service account")
	f.StringVar(&p.stateDir, "state-dir", "/var/lib/sallyport", "directory for the saved cluster state, which is used at startup while --source is unavailable")
	f.StringSliceVar(&p.internalCIDRs, "internal-cidr", nil, "CIDRs that clients must not reach in addition to nodes, pods and VIPs, such as the Service CIDR")
	f.StringSliceVar(&p.podIPs, "pod-ip", nil, "addresses of this proxy's pod; the proxy rejects all clients unless they are in a known cluster CIDR; default: none")
	f.StringVar(&p.listen, "listen", ":3128", "address and port for HTTP CONNECT and SOCKS5")
	f.StringVar(&p.http, "http", "127.0.0.1:9874", "listen address for /healthz, /readyz, /metrics and /status")
	f.StringVar(&p.users, "users", "", "directory with one file per user, named after the user and containing the password, such as a mounted Secret; reloaded on change")
	f.BoolVar(&p.anyone, "anyone", false, "allow every client that reaches the port, without a password")
	f.StringVar(&p.certificate, "certificate", "", "directory with tls.crt and tls.key, for clients that connect to the proxy over TLS; reloaded on change")
	f.StringSliceVar(&p.forwards, "forward", nil, "forward a port to one fixed destination, without a password, for the pods of namespaces that the route permits: PORT=HOST:PORT")
	f.StringSliceVar(&p.forwardFrom, "forward-from", nil, "CIDRs of further clients of --forward, such as nodes; default: none, or all with --anyone")
	f.IntVar(&p.maxTunnels, "tunnels", 2000, "maximum number of open tunnels")
	f.DurationVar(&p.idle, "idle", time.Hour, "close a tunnel that has been idle for this long")
	f.DurationVar(&p.linger, "linger", 0, "how long to accept new clients after SIGTERM, while the Service's endpoints are updated")
	f.DurationVar(&p.drain, "drain", 5*time.Minute, "how long open tunnels may continue after --linger")
}

// resolvedProxy is a proxy whose flags are valid, ready to run.
type resolvedProxy struct {
	server    *server.Server
	view      *view.View                     // the cached cluster state
	allowed   func() (*proxy.Allowed, error) // returns the destinations that clients may reach now
	http      string
	listeners map[string]*proxy.Target // by listen address; nil: each client names its target
	log       *slog.Logger
}

// resolve validates the flags and builds the proxy. The proxy writes its connection records to records.
func (p *proxyFlags) resolve(records io.Writer, log *slog.Logger) (*resolvedProxy, error) {
	cfg := server.Config{MaxTunnels: p.maxTunnels, Idle: p.idle, Linger: p.linger, Drain: p.drain, Records: records, Log: log}
	var errs []error
	fail := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if p.route == "" {
		fail("--route is missing: name the EgressRoute whose destinations clients may reach")
	}
	if p.maxTunnels < 1 || p.idle < time.Second || min(p.linger, p.drain) < 0 {
		fail("--tunnels, --idle, --linger and --drain: give at least 1, 1s, 0s and 0s")
	}
	errs = append(errs, p.readSecrets(&cfg, log))
	listeners, err := p.listeners()
	errs = append(errs, err)
	internalCIDRs, err := parsePrefixes("--internal-cidr", p.internalCIDRs)
	errs = append(errs, err)
	otherClients, err := parsePrefixes("--forward-from", p.forwardFrom)
	errs = append(errs, err)
	if p.anyone && len(otherClients) == 0 { // they reach the same destinations by CONNECT
		otherClients = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}
	}
	var podIPs []netip.Addr
	for _, text := range p.podIPs {
		addr, err := netip.ParseAddr(text)
		if err != nil {
			fail("--pod-ip %s: give an address such as 10.244.1.7", text)
		}
		podIPs = append(podIPs, addr)
	}
	source, err := p.clusterSource(internalCIDRs, log)
	if err := errors.Join(append(errs, err)...); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(p.stateDir, 0o755); err != nil {
		return nil, fmt.Errorf("--state-dir: %w", err)
	}
	routeView := &proxyView{route: p.route, namespace: p.namespace, internal: internalCIDRs, pod: podIPs, otherClients: otherClients, log: log}
	routeView.view = view.NewView(source, p.stateDir, "proxy", routeView.changed, log)
	cfg.Allowed = routeView.get
	routeView.server = server.New(cfg)
	return &resolvedProxy{
		server: routeView.server, view: routeView.view, allowed: routeView.get, http: p.http, listeners: listeners, log: log,
	}, nil
}

// readSecrets loads the users and the TLS certificate into cfg.
func (p *proxyFlags) readSecrets(cfg *server.Config, log *slog.Logger) error {
	var errs []error
	switch {
	case p.users != "" && p.anyone:
		errs = append(errs, errors.New("--users and --anyone: give only one of the two"))
	case p.users != "":
		users, err := secrets.OpenUsers(p.users, log)
		if err != nil {
			errs = append(errs, fmt.Errorf("--users: %w", err))
			break
		}
		cfg.CheckPassword = users.Verify
		files, _ := filepath.Glob(filepath.Join(p.users, "*"))
		check.WarnExposed(log, files...)
	case !p.anyone && len(p.forwards) == 0:
		errs = append(errs, errors.New("--users is missing: give the directory with the users' passwords, or --anyone to require no password"))
	}
	if p.certificate != "" {
		certificate, err := secrets.OpenCertificate(p.certificate, log)
		if err != nil {
			return errors.Join(append(errs, fmt.Errorf("--certificate: %w", err))...)
		}
		cfg.TLS = certificate.TLS()
		check.WarnExposed(log, filepath.Join(p.certificate, "tls.key"))
	}
	return errors.Join(errs...)
}

// listeners returns the addresses to listen on, each with its fixed target (--forward) or nil.
func (p *proxyFlags) listeners() (map[string]*proxy.Target, error) {
	listeners := map[string]*proxy.Target{}
	host, _, err := net.SplitHostPort(p.listen)
	if err != nil {
		return nil, fmt.Errorf("--listen %s: give ADDRESS:PORT, or :PORT for all addresses", p.listen)
	}
	if p.users != "" || p.anyone {
		listeners[p.listen] = nil
	}
	var errs []error
	for _, forward := range p.forwards {
		port, to, _ := strings.Cut(forward, "=")
		target, err := proxy.ParseTarget(to)
		number, portErr := strconv.ParseUint(port, 10, 16)
		if err != nil || portErr != nil || number == 0 {
			errs = append(errs, fmt.Errorf("--forward %s: give PORT=HOST:PORT, such as 15432=db.partner.example:5432", forward))
			continue
		}
		address := net.JoinHostPort(host, port)
		if _, taken := listeners[address]; taken {
			errs = append(errs, fmt.Errorf("--forward %s: port %s is used by another --forward or by --listen: give it a port of its own",
				forward, port))
		}
		listeners[address] = &target
	}
	return listeners, errors.Join(errs...)
}

// clusterSource returns the source of the cluster state that --source names.
func (p *proxyFlags) clusterSource(internalCIDRs []netip.Prefix, log *slog.Logger) (view.Source, error) {
	path, isDir := strings.CutPrefix(p.source, "dir:")
	switch {
	case isDir && path != "":
		return manifest.New(path, log), nil
	case p.source != "kube":
		return nil, errors.New("--source: give kube, or dir:PATH, a directory of YAML files")
	}
	// Kubernetes gives every pod the API server's ClusterIP, which lies in the Service CIDR. --internal-cidr must cover that
	// CIDR: otherwise clients could reach the cluster's Services through the proxy, and such a connection would not use the
	// VIP.
	api, err := netip.ParseAddr(os.Getenv("KUBERNETES_SERVICE_HOST"))
	if err == nil && !slices.ContainsFunc(internalCIDRs, func(r netip.Prefix) bool { return r.Contains(api) }) {
		return nil, fmt.Errorf("--internal-cidr does not contain %s, the API server's ClusterIP: give the cluster's Service CIDR, such as 10.96.0.0/12, or clients could reach into the cluster", api)
	}
	client, err := kube.Connect(p.kubeconfig, "sallyport-proxy/"+version(), log)
	if err != nil {
		return nil, err
	}
	// With --forward the source also reads all namespaces and pods, because the proxy must find each client's namespace.
	return kube.NewProxySource(client, p.namespace, len(p.forwards) > 0), nil
}
