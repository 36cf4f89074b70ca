package nexthop

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// Config of a Watch.
type Config struct {
	Host   *layer2.Host
	Tunnel string // the name of the tunnel device
	// VIPs returns the VIPs whose interfaces exist here, and Plan the routes that use them.
	VIPs func() []vip.VIP
	Plan func() cluster.Plan
	// Leased reports whether this gateway's lease for an address is still valid.
	Leased func(netip.Addr) bool
	// Changed is called when the result of Problems has changed. It must not block.
	Changed func()
	Log     *slog.Logger
}

// Watch sends ARP and NDP requests to the VIPs' next hops, and reports those that do not reply. A next hop gets requests from
// this host's own address. While this gateway holds a VIP, it also gets requests from that VIP.
//
// Watch has two loops. Search looks up the next hops, and RunProbes sends the requests at each tick of a timer. A "path" is one
// next hop of one VIP, and a "link" is one interface in one address family.
type Watch struct {
	cfg        Config
	searchLoop *reconcile.Loop
	// The next four fields are atomic, so that Search and the readers of problems need not lock mu. Those run on threads of low
	// priority. If one of them held mu, it could delay Claim during a failover.
	found    atomic.Pointer[[]path] // the result of Search, until the next tick takes it
	problems atomic.Pointer[[]cluster.Problem]
	notes    atomic.Pointer[[]cluster.Problem]
	failures atomic.Pointer[[]failure] // the paths that carry no traffic

	// If no next hop of a VIP answers, the Watch samples the VIP's TCP packets. A connection that makes progress proves that the
	// link works anyway.
	trafficProofs   map[vipLink]*trafficProof // only the goroutine of RunProbes uses it
	closingSamplers sync.WaitGroup            // waits for the samplers that are being closed

	mu             sync.Mutex
	claimed        map[netip.Addr]bool            // the VIPs' addresses between Claim and Release
	paths          []path                         // one for each next hop of each VIP
	nextHopProbers map[link]*vip.NextHopProber    // each schedules a link's requests, and judges the answers
	unicastTo      map[neighbour]net.HardwareAddr // the MAC for the next request; deleted when that is sent
	replyMACs      map[neighbour]string           // the MAC of the last ARP reply
	searched       bool                           // a search has set paths at least once
	// problemTicks counts the ticks for which each VIP has had a problem.
	problemTicks map[netip.Addr]int
}

type neighbour struct {
	link
	addr netip.Addr
}

// searchSettle is how long a search waits after a change. It limits the lookups on a host whose routes change all the time.
const searchSettle = 300 * time.Millisecond

// New returns a Watch. It starts nothing.
func New(cfg Config) *Watch {
	w := &Watch{
		cfg: cfg, claimed: map[netip.Addr]bool{}, nextHopProbers: map[link]*vip.NextHopProber{},
		unicastTo: map[neighbour]net.HardwareAddr{}, replyMACs: map[neighbour]string{},
	}
	w.problems.Store(new([]cluster.Problem))
	w.notes.Store(new([]cluster.Problem))
	w.failures.Store(new([]failure))
	w.trafficProofs = map[vipLink]*trafficProof{}
	w.searchLoop = reconcile.New("next hops", cfg.Log, nil)
	w.searchLoop.Debounce = searchSettle
	w.searchLoop.Failure = "cannot read the host's interfaces"
	w.searchLoop.FailureLevel = slog.LevelWarn
	return w
}

// Search keeps the list of next hops up to date until ctx is done.
func (w *Watch) Search(ctx context.Context) error {
	reader, err := w.cfg.Host.Reopen() // its own netlink socket: adding a VIP must not wait for these dumps
	if err != nil {
		return err
	}
	defer reader.Close()
	w.searchLoop.Do = func(context.Context) error {
		return reader.InNamespace(func() error {
			paths, err := findPaths(reader, w.cfg.VIPs(), w.cfg.Plan(), w.cfg.Tunnel)
			if err == nil {
				w.found.Store(&paths)
			}
			return err
		})
	}
	return w.searchLoop.RunOn(ctx, w.cfg.Host.Changes(ctx, layer2.Addresses|layer2.NextHops))
}

// Kick asks for a search, because the VIPs' interfaces or destinations may have changed. It never blocks.
func (w *Watch) Kick() { w.searchLoop.Kick() }

// RunProbes sends the requests and judges the answers until ctx is done.
func (w *Watch) RunProbes(ctx context.Context) error {
	answers, err := w.cfg.Host.ListenAnswers()
	if err != nil {
		return err
	}
	defer answers.Close()
	defer w.closingSamplers.Wait()
	defer w.watchTraffic(nil) // stops all sampling
	reconcile.Every(ctx, vip.ProbeTick, func(context.Context) {
		w.publish(w.tick(answers))
	})
	return nil
}

// Claim sends each next hop a request with the VIP as its source, and keeps doing so until Release. Call it when the VIP was
// just added to this host. Such a request also teaches this host's MAC to a router that ignores gratuitous ARP.
func (w *Watch) Claim(v vip.VIP) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, addr := range v.Addrs() {
		w.claimed[addr] = true
	}
	for _, p := range w.paths {
		// p.From is the VIP's address to send from, and p.Hop is the next hop.
		if p.vip == v.Addr && w.holds(p.From) {
			w.nextHopProbers[p.link].Claimed(p.Request)
			_ = w.cfg.Host.Solicit(p.index, p.From, p.Hop, nil) // nil: by broadcast; the ticks repeat it
		}
	}
}

// Release stops the requests from the VIP, and returns when no more can be sent. A late one would point the router's neighbour
// entry away from the next holder.
func (w *Watch) Release(v vip.VIP) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, addr := range v.Addrs() {
		delete(w.claimed, addr)
	}
}

// holds reports whether the address is on this host and its lease is valid. The caller holds mu.
func (w *Watch) holds(addr netip.Addr) bool { return w.claimed[addr] && w.cfg.Leased(addr) }

func (w *Watch) tick(answers *layer2.AnswerListener) []cluster.Problem {
	w.exchange(answers)
	w.watchTraffic(w.unansweredPaths())
	problems, notes := w.evaluatePaths()
	w.notes.Store(&notes)
	return problems
}

// exchange takes in the answers, and sends the requests that are due.
func (w *Watch) exchange(answers *layer2.AnswerListener) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if paths := w.found.Swap(nil); paths != nil {
		w.setPaths(*paths)
	}
	for _, a := range answers.Read() {
		w.recordAnswer(a)
	}
	for l, nextHopProber := range w.nextHopProbers {
		if r, due := nextHopProber.Tick(); due {
			w.send(l, r)
		}
	}
}

// setPaths replaces the paths with the result of a new search, and updates the probers' requests.
func (w *Watch) setPaths(paths []path) {
	w.paths = paths
	w.searched = true
	maps.DeleteFunc(w.replyMACs, func(n neighbour, _ string) bool { _, found := w.pathTo(n); return !found })
	// Each next hop gets two requests: one from the VIP (p.Request), and one from the host's own address (a Request without
	// From). A working router may ignore some requests, such as ARP from outside its subnet. A request's value in the map is true
	// only if a working router is certain to answer that request.
	requests := map[link]map[vip.Request]bool{}
	// These next hops pass no traffic unless they answer at least one of their two requests.
	hopsThatMustAnswer := map[link][]netip.Addr{}
	for _, p := range paths {
		if p.mustAnswer {
			hopsThatMustAnswer[p.link] = append(hopsThatMustAnswer[p.link], p.Hop)
		}
		if requests[p.link] == nil {
			requests[p.link] = map[vip.Request]bool{}
		}
		requests[p.link][p.Request] = p.surelyAnswersVIP
		requests[p.link][vip.Request{Hop: p.Hop}] = p.surelyAnswersOwn
		if w.nextHopProbers[p.link] == nil {
			w.nextHopProbers[p.link] = vip.NewNextHopProber(w.holds)
		}
	}
	// A prober without requests is kept, because it remembers which VIPs a next hop has refused to answer.
	for l, nextHopProber := range w.nextHopProbers {
		nextHopProber.Set(requests[l], hopsThatMustAnswer[l]...)
	}
}

// pathTo returns any path to the neighbour.
func (w *Watch) pathTo(n neighbour) (p path, found bool) {
	i := slices.IndexFunc(w.paths, func(p path) bool { return p.link == n.link && p.Hop == n.addr })
	if i < 0 {
		return p, false
	}
	return w.paths[i], true
}

// recordAnswer credits a next hop's reply to the request from the VIP, or to that from the host's own address.
func (w *Watch) recordAnswer(a layer2.Answer) {
	n := neighbour{link{a.Index, inet.FamilyOf(a.From)}, a.From}
	p, found := w.pathTo(n)
	switch {
	case !found:
		return
	case w.claimed[a.To]:
		w.nextHopProbers[n.link].Answered(vip.Request{Hop: a.From, From: a.To})
	// Otherwise the reply may be to the host's own request. An NDP reply always counts. An ARP reply may be a broadcast that is
	// meant for another host, so it counts only if it is to this host's own address, or to 0.0.0.0.
	case n.family == inet.IPv6 || a.To == p.ownAddr || a.To.IsUnspecified():
		w.nextHopProbers[n.link].Answered(vip.Request{Hop: a.From})
	default:
		return
	}
	w.unicastTo[n] = a.MAC
	w.replyMACs[n] = a.MAC.String()
}

// send sends a request: by unicast if the next hop has answered the last one, and otherwise by broadcast. An error needs no
// report, because the request then goes unanswered.
func (w *Watch) send(l link, r vip.Request) {
	n := neighbour{l, r.Hop}
	// If the next hop has ignored this request while it answered others (a strike), do not unicast it.
	if w.nextHopProbers[l].HasStrikes(r) { // some routers answer only broadcasts
		delete(w.unicastTo, n)
	}
	if p, _ := w.pathTo(n); !r.From.IsValid() {
		r.From = p.ownAddr
	}
	_ = w.cfg.Host.Solicit(l.index, r.From, r.Hop, w.unicastTo[n])
	delete(w.unicastTo, n)
}
