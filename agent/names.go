package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host"
	"github.com/sallyport/sallyport/host/reconcile"
	"github.com/sallyport/sallyport/internal/plain"
	"github.com/sallyport/sallyport/names"
	"github.com/sallyport/sallyport/names/answer"
	"github.com/sallyport/sallyport/names/endpoint"
	"github.com/sallyport/sallyport/names/lookup"
	"github.com/sallyport/sallyport/names/queue"
	"github.com/sallyport/sallyport/names/store"
	"github.com/sallyport/sallyport/netfilter/nft"
	"github.com/sallyport/sallyport/steer"
)

// Names configures FQDN destinations.
type Names struct {
	Port     uint16          // the VIPs' port for the list of names, and the number of the NFQUEUE
	Resolver lookup.Resolver // the gateways' DNS servers
}

// nameService copies the addresses of FQDN destinations from the VIPs' holders, and inspects pods' DNS responses.
type nameService struct {
	*store.Store
	cfg       Config
	inspector *answer.Inspector
	listener  *queue.Listener
	listening *reconcile.Loop
	bypass    dnsBypass
	plane     *dataPlane
	tables    *nft.Keeper // of the queue
	// client returns a new client for a VIP's holder.
	client func(vip netip.Addr) *endpoint.Client
	log    *slog.Logger

	needed chan struct{} // closed when the first route has a host

	mu       sync.Mutex
	routes   []cluster.PlannedRoute
	clients  map[netip.Addr]*endpoint.Client
	queued   map[bool]bool // by family: whether table sally_dns is there; missing: not known
	tableErr error
}

func (a *Agent) newNameService(saved cluster.Snapshot) *nameService {
	s := &nameService{
		cfg: a.cfg, log: a.log, plane: a.plane, tables: a.tables, needed: make(chan struct{}), clients: map[netip.Addr]*endpoint.Client{}, queued: map[bool]bool{},
		Store: store.New(store.Config{File: filepath.Join(a.cfg.StateDir, "agent-names.json"), Routes: saved.Routes, Changed: a.loop.Kick, Log: a.log}),
		client: func(vip netip.Addr) *endpoint.Client {
			at := a.inside(vip)
			return endpoint.NewClient(endpoint.Agent, a.end(at.Is6()), netip.AddrPortFrom(at, a.cfg.Names.Port))
		},
	}
	s.bypass.markOf = a.ctMarks.Of
	s.bypass.firstPod = make(chan struct{}, 1)
	s.inspector = answer.New(s, a.loop.Kick)
	s.listener = &queue.Listener{Queue: steer.Responses{Tunnel: a.cfg.Tunnel}.Queue(a.cfg.Names.Port), Inspect: s.inspector.Inspect}
	s.listening = reconcile.New("DNS queue", a.log, func(ctx context.Context) error { return s.listener.Run(ctx, s.listening.Recovered) })
	s.listening.Settle = 0
	s.listening.Retry = 50 * time.Millisecond
	s.listening.MaxRetry = 10 * time.Second
	s.listening.Failure = "DNS responses cannot be inspected"
	return s
}

// responses returns the rules for the DNS responses of a node's pods.
func (s *nameService) responses(local cluster.Snapshot, plan cluster.Plan) steer.Responses {
	r := steer.Responses{Tunnel: s.cfg.Tunnel}
	if len(plan.Hosts()) == 0 {
		return r
	}
	servers, _ := s.cfg.Names.Resolver.Addrs() // without any, the labels of the DNS pods still count
	r.Pods, r.Aliases = cluster.Resolving(plan, local.Pods, servers), s.inspector.Aliases.List()
	return r
}

// prepare sets up the queue, before the rules that need it are applied. A failure is a problem of the status, and keeps
// nothing else from being applied: the rules then drop the responses for the routes' names.
func (s *nameService) prepare(local cluster.Snapshot, plan cluster.Plan, families host.Families) {
	hosts := len(plan.Hosts()) > 0
	s.mu.Lock()
	defer s.mu.Unlock()
	s.routes = plan.Routes
	select {
	case <-s.needed:
	default:
		if hosts { // an inspector without routes would pass everything
			s.inspector.Learn(local.Routes, plan, cluster.AddrsOf(local.Pods))
			close(s.needed)
		}
	}
	s.tableErr = nil
	for v6, family := range map[bool]*host.Wanted{false: families.Four, true: families.Six} {
		if hosts && family != nil {
			s.tableErr, s.queued[v6] = errors.Join(s.tableErr, nft.KeepQueue(s.tables, v6, &s.listener.Queue)), true
		} else if there, known := s.queued[v6]; there || !known {
			s.queued[v6] = nft.KeepQueue(s.tables, v6, nil) != nil
		}
	}
}

// applied records that a plan is in the kernel, with the names that were taken for it.
func (s *nameService) applied(local cluster.Snapshot, plan cluster.Plan, inspected []netip.Addr) {
	s.inspector.Learn(local.Routes, plan, cluster.AddrsOf(local.Pods))
	s.Applied()
	s.bypass.learn(local, inspected)
}

// run follows the holders and inspects responses until the context ends. It calls mend when other software changes the
// queue's table.
func (s *nameService) run(ctx context.Context, mend func(what string)) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.Run(ctx, s.follow) })
	select {
	case <-ctx.Done():
	case <-s.needed:
		g.Go(func() error { return s.listening.RunNow(ctx) })
		g.Go(func() error { return s.tables.Watch(ctx, s.log, mend) })
		g.Go(func() error { return s.bypass.watch(ctx, s.listener.Seen) })
	}
	return g.Wait()
}

func (s *nameService) follow(ctx context.Context, vip netip.Addr) {
	holder := s.holderOf(vip)
	s.Follow(ctx, vip, holder)
	holder.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.clients, vip)
}

func (s *nameService) holderOf(vip netip.Addr) *endpoint.Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clients[vip] == nil {
		s.clients[vip] = s.client(vip)
		s.clients[vip].StandIns = func() (clients []*endpoint.Client) {
			for _, other := range s.StandIns(vip) {
				clients = append(clients, s.client(other).For(vip))
			}
			return clients
		}
		s.clients[vip].Problems = func() []cluster.Problem { return s.ofRoutes(vip) }
	}
	return s.clients[vip]
}

// Confirm implements answer.Names.
func (s *nameService) Confirm(ctx context.Context, vip netip.Addr, claim names.Claim) error {
	return s.Store.Confirm(ctx, vip, claim, s.holderOf(vip))
}

// ofRoutes returns this node's problems with a VIP's routes, or with all routes for the zero Addr. Most are about FQDN
// destinations.
func (s *nameService) ofRoutes(vip netip.Addr) []cluster.Problem {
	s.mu.Lock()
	routes, broken := s.routes, errors.Join(s.listening.Err(), s.tableErr)
	s.mu.Unlock()
	problems := s.inspector.Findings.Problems(s.cfg.NodeName, routes)
	blind := sync.OnceValue(knownBypass)
	for _, r := range routes {
		add := func(effect cluster.Effect, format string, args ...any) {
			problems = append(problems, cluster.Problem{
				Object: cluster.KindRoute.Named(r.Name), Field: "spec.destinations", Reason: cluster.Misconfigured, Effect: effect, Message: fmt.Sprintf(format, args...),
			})
		}
		switch {
		case len(r.Hosts) == 0 || r.Pods == 0:
		case broken != nil:
			add(cluster.Drop, "pods on Node %s cannot resolve the route's hosts, because the agent cannot inspect DNS responses: %s; "+
				"load the modules nfnetlink_queue and nft_queue, or give all agents and gateways another --names-port if its number is in use as a queue", s.cfg.NodeName, plain.Brief(broken.Error(), 300))
		case blind() != "":
			add(cluster.Bypass, "connections to new addresses of the route's hosts may leave Node %s with the node's IP: %s", s.cfg.NodeName, blind())
		}
	}
	return slices.DeleteFunc(append(s.plane.ofRoutes(), problems...), func(p cluster.Problem) bool {
		return vip.IsValid() && !slices.ContainsFunc(routes, func(r cluster.PlannedRoute) bool { return r.Name == p.Object.Name && r.VIP() == vip })
	})
}

func (s *nameService) describe(status *host.Status, plan cluster.Plan) {
	status.Problems = slices.Concat(status.Problems, s.Problems(), s.ofRoutes(netip.Addr{}))
	status.Notes = slices.Concat(status.Notes, s.inspector.Findings.Notes(s.cfg.NodeName, plan.Routes), s.bypass.notes(s.cfg.NodeName, s.listener.Seen()))
	status.Names = s.Entries()
}
