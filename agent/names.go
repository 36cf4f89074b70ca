package agent

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host"
	"github.com/sallyport/sallyport/names/answer"
	"github.com/sallyport/sallyport/names/endpoint"
	"github.com/sallyport/sallyport/names/lookup"
	"github.com/sallyport/sallyport/names/store"
)

// Names configures how the agent answers its pods' DNS queries for partners' names.
type Names struct {
	Port     uint16 // the port for pods' queries on this node, and for the list of names on the VIPs
	Zone     uint16 // the conntrack zone of the queries
	Resolver lookup.Resolver
}

// nameService copies the partners' names from the VIPs' holders, and answers pods' DNS queries from them.
type nameService struct {
	*store.Store
	server *answer.Server
	port   uint16
	// end returns this node's address of a family, or the zero Addr if it has none.
	end func(v6 bool) netip.Addr
	log *slog.Logger

	begin sync.Once

	mu      sync.Mutex
	clients map[netip.Addr]*endpoint.Client
	failed  map[bool]error // why pods are not answered, by family
}

func newNameService(cfg Config, end func(v6 bool) netip.Addr, changed func(), log *slog.Logger) *nameService {
	a := &nameService{
		port: cfg.Names.Port, end: end, log: log, clients: map[netip.Addr]*endpoint.Client{}, failed: map[bool]error{},
		Store: store.New(store.Config{File: filepath.Join(cfg.StateDir, "agent-names.json"), Changed: changed, Log: log}),
	}
	a.server = answer.New(&answer.Server{InForce: a.InForce, Ask: a.ask, Others: cfg.Names.Resolver, Log: log})
	return a
}

// applied records that a plan is in the kernel, with the names that were taken for it. The addresses in known are those
// of the node's pods.
func (a *nameService) applied(plan cluster.Plan, known []netip.Addr) {
	a.server.Learn(plan, known)
	a.Applied()
}

// run follows the holders and answers queries until the context ends. The function inside returns a VIP's tunnel end.
func (a *nameService) run(ctx context.Context, inside func(vip netip.Addr) netip.Addr) error {
	var all sync.WaitGroup
	defer all.Wait()
	return a.Run(ctx, func(one context.Context, vip netip.Addr) {
		a.begin.Do(func() { // listen only once a route has a host name
			all.Go(func() { a.serve(ctx, false) })
			all.Go(func() { a.serve(ctx, true) })
		})
		at := inside(vip)
		client := endpoint.NewClient(endpoint.Agent, a.end(at.Is6()), netip.AddrPortFrom(at, a.port))
		defer client.Close()
		a.mu.Lock()
		a.clients[vip] = client
		a.mu.Unlock()
		a.Follow(one, vip, client)
	})
}

// listenRetryAfter is the pause before another try at a port that was in use.
const listenRetryAfter = 10 * time.Second

func (a *nameService) serve(ctx context.Context, v6 bool) {
	for ctx.Err() == nil {
		if end := a.end(v6); end.IsValid() {
			a.fail(v6, nil)
			err := host.PortTaken(a.server.Run(ctx, netip.AddrPortFrom(end, a.port)), "udp", a.port)
			if ctx.Err() != nil {
				return
			}
			a.log.Error("pods are not answered which addresses partners' names have", "error", err)
			a.fail(v6, err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(listenRetryAfter):
		}
	}
}

func (a *nameService) fail(v6 bool, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.failed[v6] = err
}

// ask has the VIP's holder resolve a name that matches a wildcard, and waits for the result. For a known name it only
// reminds the holder now and then that pods still use it.
func (a *nameService) ask(ctx context.Context, vip netip.Addr, name string) error {
	if known, news := a.Asked(vip, name); known && !news {
		return a.Await(ctx, vip, name)
	}
	a.mu.Lock()
	client := a.clients[vip]
	a.mu.Unlock()
	if client == nil {
		return fmt.Errorf("nobody is known to hold %s", vip)
	}
	if err := client.Ask(ctx, name); err != nil {
		return err
	}
	return a.Await(ctx, vip, name)
}

func (a *nameService) problems() []cluster.Problem {
	problems := a.Problems()
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, v6 := range []bool{false, true} {
		if err := a.failed[v6]; err != nil {
			problems = append(problems, cluster.Problem{
				Object: cluster.Object{Name: "names"}, Field: "--names-port", Reason: cluster.Misconfigured,
				Message: fmt.Sprintf("this node's pods are not told the addresses of partners' names: %s; free the port, or give all agents and gateways another", err),
			})
		}
	}
	return problems
}
