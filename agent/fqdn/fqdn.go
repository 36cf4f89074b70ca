// Package fqdn copies the addresses of FQDN destinations from the VIPs' holders, and inspects pods' DNS responses. A response
// is held back until the node's rules steer its addresses, that is, send them through the VIP.
package fqdn

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/agent/ctmark"
	"github.com/sallyport/sallyport/agent/fqdn/inspector"
	"github.com/sallyport/sallyport/agent/fqdn/nfqueue"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/host/apply"
	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/host/dnscache/lookup"
	"github.com/sallyport/sallyport/host/dnscache/store"
	"github.com/sallyport/sallyport/host/holderapi"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/escape"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// Config of a Service.
type Config struct {
	Node     string
	Tunnel   tunnel.Config
	Port     uint16          // the holders' TCP port for agents, and the number of the NFQUEUE
	Resolver lookup.Resolver // the gateways' DNS servers
	Store    store.Config
	// AliasFile keeps the aliases over a restart. An alias is a name that no route lists, but whose CNAME records lead to a
	// route's hostname.
	AliasFile string
	Tables    *nft.TableReconciler // maintains the nftables table with the NFQUEUE rule
	MarkOf    ctmark.Reader        // returns the agent's bits of a connection's ct mark
	// Client returns a new client for a VIP's holder.
	Client func(vip netip.Addr) *holderapi.Client
	// Unsteered returns a problem for each route whose traffic this node cannot send through the VIP at all.
	Unsteered func() []cluster.Problem
}

// Service keeps one node's copy of the hostnames' addresses, and runs its DNS inspector. The embedded Store has the addresses.
//
// An "apply" is one pass in which the agent writes its rules to the kernel. In each, the agent calls AddToView, Responses and
// Prepare before it writes, and AfterApply afterwards.
type Service struct {
	*store.Store
	cfg       Config
	inspector *inspector.Inspector
	listener  *nfqueue.Listener
	listening *reconcile.Loop // restarts the listener after an error
	bypass    dnsBypass       // detects a CNI whose DNS traffic bypasses netfilter

	firstHostname chan struct{} // closed once a route has a hostname
	hadLiveState  bool          // AddToView has been called with live set
	savedAliases  []string      // the content of AliasFile

	mu                 sync.Mutex
	routes             []cluster.PlannedRoute
	clients            map[netip.Addr]*holderapi.Client
	queueTableMayExist map[inet.Family]bool // by family, for the table with the NFQUEUE rule; no key: unknown
	tableErr           error
}

// New returns a Service with the names that an earlier agent has saved.
func New(cfg Config) *Service {
	s := &Service{
		cfg: cfg, Store: store.New(cfg.Store), firstHostname: make(chan struct{}),
		clients: map[netip.Addr]*holderapi.Client{}, queueTableMayExist: map[inet.Family]bool{},
	}
	s.bypass.markOf = cfg.MarkOf
	s.bypass.firstPod = reconcile.NewSignal()
	s.inspector = inspector.New(s, s.Changed)
	s.restoreAliases()
	s.listener = &nfqueue.Listener{Queue: steer.Responses{Tunnel: cfg.Tunnel}.Queue(cfg.Port), Inspect: s.inspector.Inspect}
	listen := func(ctx context.Context) error { return s.listener.Run(ctx, s.listening.Recovered) }
	s.listening = reconcile.New("DNS queue", s.Log, listen)
	s.listening.Debounce = 0
	s.listening.Retry = 50 * time.Millisecond
	s.listening.MaxRetry = 10 * time.Second
	s.listening.Failure = "DNS responses cannot be inspected"
	return s
}

// AddToView adds the addresses of the routes' hostnames to local, the node's view of the cluster state. It returns the hostnames
// that still lack addresses. live is true if the view comes from the source, such as the API server, and false while it is the
// copy saved on disk. Only the goroutine that runs the applies may call AddToView.
//
// It also changes local.Routes. If an edit has replaced a route's CIDR with a hostname, pods may still use addresses that they
// resolved earlier, so the CIDR stays for a while.
func (s *Service) AddToView(local *cluster.Snapshot, live bool) cluster.MissingAddrs {
	// A starting node may lack addresses that the holder has known for hours. So up to the first live view, Await marks the hostnames
	// of fail-closed routes that have no lookup result here, and the agent blocks those routes' pods until the result arrives.
	if !s.hadLiveState {
		s.Await(local.Routes)
		s.hadLiveState = live
	}
	local.Routes = s.SetRoutes(local.Routes)
	local.Names = s.BeginApply() // a snapshot of the addresses; AfterApply confirms that it is in the kernel
	return s.Missing()
}

// Responses returns the rules that send the DNS responses for a node's pods to the NFQUEUE.
func (s *Service) Responses(local cluster.Snapshot, plan cluster.Plan) steer.Responses {
	r := steer.Responses{Tunnel: s.cfg.Tunnel}
	if len(plan.Hosts()) == 0 {
		return r
	}
	servers, _ := s.cfg.Resolver.Addrs() // on an error, DNSInspectedPods still finds the DNS servers' pods by their labels
	r.Pods, r.Aliases = cluster.DNSInspectedPods(plan, local.Pods, servers), s.inspector.Aliases.List()
	return r
}

// Prepare sets up the NFQUEUE, before the rules that need it are applied. A failure is reported in the status, and does not
// stop the apply: the rules then drop the DNS responses for the routes' hostnames.
func (s *Service) Prepare(local cluster.Snapshot, plan cluster.Plan, families apply.Families) {
	hasHostnames := len(plan.Hosts()) > 0
	s.mu.Lock()
	defer s.mu.Unlock()
	s.routes = plan.Routes
	select {
	case <-s.firstHostname:
	default:
		// Closing firstHostname starts the listener. Give the inspector its routes first, or it would pass every response.
		if hasHostnames {
			s.inspector.SetRoutes(local.Routes, plan, cluster.AddrsOf(local.Pods))
			close(s.firstHostname)
		}
	}
	s.tableErr = nil
	// Install the table with the NFQUEUE rule in each address family that needs it. Remove it in the others, unless it is known
	// to be gone.
	for family, wanted := range map[inet.Family]*apply.Wanted{inet.IPv4: families.Four, inet.IPv6: families.Six} {
		if hasHostnames && wanted != nil {
			s.tableErr = errors.Join(s.tableErr, nft.KeepQueue(s.cfg.Tables, family, &s.listener.Queue))
			s.queueTableMayExist[family] = true
		} else if mayExist, known := s.queueTableMayExist[family]; mayExist || !known {
			// A nil queue removes the table. If that fails, the table may still exist, and the next apply tries again.
			s.queueTableMayExist[family] = nft.KeepQueue(s.cfg.Tables, family, nil) != nil
		}
	}
}

// AfterApply records that a plan is now in the kernel, with the hostnames' addresses that AddToView has supplied for it.
// inspected are the pods whose DNS responses go to the queue.
func (s *Service) AfterApply(local cluster.Snapshot, plan cluster.Plan, inspected []netip.Addr) {
	s.inspector.SetRoutes(local.Routes, plan, cluster.AddrsOf(local.Pods))
	s.Applied()
	s.saveAliases()
	s.bypass.setPods(local, inspected)
}

// Serve copies addresses from the holders and inspects responses, until the context ends. It calls repair when other software
// changes the table with the NFQUEUE rule.
func (s *Service) Serve(ctx context.Context, repair func(what string)) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.Run(ctx, s.follow) })
	select {
	case <-ctx.Done():
	case <-s.firstHostname:
		g.Go(func() error { return s.listening.RunNow(ctx) })
		g.Go(func() error { s.ResolveUnsent(ctx, s.cfg.Resolver); return nil })
		g.Go(func() error { return s.cfg.Tables.Watch(ctx, s.Log, repair) })
		g.Go(func() error { return s.bypass.watch(ctx, s.listener.Seen) })
	}
	return g.Wait()
}

// follow copies the hostnames' addresses from a VIP's holder until the context ends.
func (s *Service) follow(ctx context.Context, vip netip.Addr) {
	holder := s.holderClient(vip)
	s.Follow(ctx, vip, holder)
	holder.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.clients, vip)
}

func (s *Service) holderClient(vip netip.Addr) *holderapi.Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clients[vip] == nil {
		s.clients[vip] = s.cfg.Client(vip)
		// A route may have several VIPs. While this one has no holder, the holders of the others "stand in", and resolve the
		// hostnames. ForVIP makes a stand-in's client ask for this VIP's hostnames.
		s.clients[vip].StandIns = func() (clients []*holderapi.Client) {
			for _, other := range s.StandIns(vip) {
				clients = append(clients, s.cfg.Client(other).ForVIP(vip))
			}
			return clients
		}
	}
	return s.clients[vip]
}

// Confirm implements inspector.Names. A claim has the addresses that a pod's DNS response gives for a hostname. Confirm asks the
// VIP's holder to verify them by a lookup of its own.
func (s *Service) Confirm(ctx context.Context, vip netip.Addr, claim dnscache.Claim) error {
	return s.Store.Confirm(ctx, vip, claim, s.holderClient(vip))
}

// RouteProblems returns this node's problems with routes. Most are about FQDN destinations.
func (s *Service) RouteProblems() []cluster.Problem {
	s.mu.Lock()
	routes, inspectErr := s.routes, errors.Join(s.listening.Err(), s.tableErr)
	s.mu.Unlock()
	problems := s.inspector.Findings.Problems(s.cfg.Node, routes)
	bypassCause := sync.OnceValue(knownBypass) // why this CNI hides DNS responses from netfilter, or ""
	for _, r := range routes {
		add := func(kind *cluster.ProblemKind, format string, args ...any) {
			problems = append(problems, kind.OnField(cluster.KindRoute.Named(r.Name),
				"spec.destinations", fmt.Sprintf(format, args...)))
		}
		switch {
		case len(r.Hosts) == 0 || r.Pods == 0:
		case inspectErr != nil:
			add(cluster.DNSNotInspected, "pods on Node %s cannot resolve the route's hosts, "+
				"because the agent cannot inspect DNS responses: %s; "+
				"load the modules nfnetlink_queue and nft_queue, or give all agents and gateways another --names-port if its number is in use as a queue", s.cfg.Node, escape.Brief(inspectErr.Error(), 300))
		case bypassCause() != "":
			add(cluster.CNIHidesDNS, "connections to new addresses of the route's hosts may leave Node %s with the node's IP: %s",
				s.cfg.Node, bypassCause())
		}
	}
	return append(s.cfg.Unsteered(), problems...)
}

// Observe checks a selected pod's conntrack entry for signs that DNS traffic bypasses netfilter.
func (s *Service) Observe(e *conntrack.Entry) { s.bypass.observe(e) }

// Describe adds the names and their problems to a status.
func (s *Service) Describe(status *status.Status, plan cluster.Plan) {
	status.Problems = slices.Concat(status.Problems, s.Problems(), s.Missing().Problems(plan, s.cfg.Node), s.RouteProblems(),
		s.bypass.problems(s.cfg.Node, s.listener.Seen()))
	status.Notes = slices.Concat(status.Notes, s.inspector.Findings.Notes(s.cfg.Node, plan.Routes))
	status.Names = s.Entries()
}
