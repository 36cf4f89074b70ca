package partners

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/flows"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/election/gossip"
	"github.com/sallyport/sallyport/gateway/news"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/task"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/snat"
)

const (
	// evaluateEvery is the period of the evaluation. The conntrack events of new connections wait in the kernel until then.
	evaluateEvery = 2 * time.Second
	// maxTalliedTargets limits the size of a tally. A crawler or a scan could otherwise make it grow without end.
	maxTalliedTargets = 8192
)

// tally counts connections by target: a route, an egress IP, and a destination address and port.
type tally map[target]int

func (t tally) add(to target) {
	if _, has := t[to]; has || len(t) < maxTalliedTargets {
		t[to]++
	}
}

// Watch tracks whether the partners of all routes accept new connections. It compares the TCP connections that pods attempt with
// those that a partner answers. Answered and Replicated may be called on the zero value.
type Watch struct {
	mu sync.Mutex
	// answers and replicated count the calls of Answered and of Replicated since the last evaluation.
	answers, replicated tally
	// The other fields are the results of the last evaluation. The maps are keyed by route ID.
	failures []failure
	cuts     []cluster.Problem // one for each holder whose failures have not all arrived
	answered map[uint16]bool   // the routes whose partners are known to answer
	totals   map[uint16]status.Connects
}

// Answered records a connection through this gateway that its partner has just accepted.
func (w *Watch) Answered(vip netip.Addr, f flows.Flow) { w.count(&w.answers, vip, f) }

// Replicated records an accepted connection through another gateway, which has replicated it to this one.
func (w *Watch) Replicated(vip netip.Addr, f flows.Flow) { w.count(&w.replicated, vip, f) }

func (w *Watch) count(in *tally, vip netip.Addr, f flows.Flow) {
	// A callback is an inbound connection, which says nothing about the partner.
	if f.Protocol != unix.IPPROTO_TCP || f.Callback() {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if *in == nil {
		*in = tally{}
	}
	// The egress IP is the VIP, unless the route uses an address of the VIP's block (a CIDR that moves with the VIP).
	in.add(target{snat.RouteOf(f.Mark), cmp.Or(f.BlockAddr, vip), netip.AddrPortFrom(f.Dst, f.DstPort)})
}

// Firewall is the host's own firewall. A SYN that it drops causes no conntrack event, and so is no attempt.
type Firewall interface {
	MayHaveDropped(route uint16, after time.Time) bool
}

// Part returns the watch's task, problems and status, for the gateway to run and report. file keeps the ledger across restarts.
// board publishes this gateway's failing partners by gossip, and members has those of the other gateways.
func (w *Watch) Part(env part.Env, file string, board *news.Board, members func() []gossip.Member, firewall Firewall) part.Part {
	ev := &evaluator{
		Watch: w, env: env, board: board, members: members, firewall: firewall, anchors: conntrack.AnchorsOf(env.PolicyRoutes),
		ledger: ledger{histories: map[destination]*history{}}, file: ledgerFile{path: file}, cutLists: cutLists{},
	}
	board.Edit(func(n *news.News) { n.NoVerdicts = true })
	return part.Part{
		Tasks:    []task.Task{{Name: "partners", Priority: priority.Ordinary, Run: task.Infallible(ev.run)}},
		Problems: []status.ProblemSource{w.problems},
		Describe: w.describe,
	}
}

func (w *Watch) problems() (problems []cluster.Problem) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, f := range w.failures {
		problems = append(problems, f.problem())
	}
	return append(problems, w.cuts...)
}

func (w *Watch) describe(s *status.Status, plan cluster.Plan) {
	w.mu.Lock()
	defer w.mu.Unlock()
	failing := map[uint16][]status.FailingPartner{}
	for _, f := range w.failures {
		if p := (status.FailingPartner{Destination: f.destination, Source: f.Source}); !slices.Contains(failing[f.Route], p) {
			failing[f.Route] = append(failing[f.Route], p)
		}
	}
	for i, planned := range plan.Routes {
		r := &s.Routes[i]
		r.Connects, r.Failing = w.totals[planned.ID], failing[planned.ID]
		if len(r.Failing) > 0 {
			r.Partner = status.PartnerFailing
		} else if w.answered[planned.ID] {
			r.Partner = status.PartnerOK
		}
	}
}

// evaluator has the state of the Watch's periodic task, which alone uses it.
type evaluator struct {
	*Watch
	env      part.Env
	board    *news.Board
	members  func() []gossip.Member
	firewall Firewall
	anchors  conntrack.Anchors // maps a cloud's private addresses in conntrack entries to their VIPs
	ledger   ledger            // decides which destinations are failing
	attempts conntrack.Attempts
	file     ledgerFile
	cutLists cutLists
	// lastAttempts has the reply tuple of the last attempt to each target in the previous period.
	lastAttempts map[target]conntrack.Tuple
}

func (ev *evaluator) run(ctx context.Context) {
	defer ev.attempts.Close()
	if err := ev.file.restore(&ev.ledger); err != nil {
		ev.env.Log.Warn("the partners' saved answers cannot be used, learning them again", "error", err)
	}
	reconcile.Every(ctx, evaluateEvery, func(context.Context) { ev.evaluate(time.Now()) })
	ev.save(time.Now())
}

func (ev *evaluator) save(now time.Time) {
	if err := ev.file.save(&ev.ledger, now); err != nil {
		ev.env.Log.Warn("cannot save the partners' answers, so a restart may end an alarm: check --state-dir", "error", err)
	}
}

// evaluate feeds the connection attempts and answers of the past period to the ledger, and publishes the failing partners.
func (ev *evaluator) evaluate(now time.Time) {
	held := ev.env.Held()
	// holds reports whether an egress IP is a held VIP, or in the block of one.
	holds := func(source netip.Addr) bool { return held[ev.env.Blocks.VIP(source)] }
	earlierAttempts := ev.lastAttempts
	attemptCounts := ev.drainAttempts(len(held) > 0)
	ev.mu.Lock()
	answers, replicated := ev.answers, ev.replicated
	ev.answers, ev.replicated = nil, nil
	ev.mu.Unlock()

	l := &ev.ledger
	l.setRoutes(ev.env.Plan().Routes)
	// A replicated connection shows only that its target has worked through another gateway. It answers none of this gateway's
	// attempts.
	for t := range replicated {
		l.recordKnown(t, now)
	}
	for t := range answers {
		l.recordAnswer(t, now)
	}
	if err := ev.recordLoneReplies(earlierAttempts, now); err != nil {
		ev.env.Log.Warn("cannot follow the partners' health", "error", err)
	}
	ev.adoptOthersFailures(now)
	l.markFailing(now) // before this period's attempts are recorded, so that each attempt has had time for its answer
	for t, n := range attemptCounts {
		if holds(t.source) {
			l.recordAttempts(t, n, now)
		}
	}
	failures, answered := l.verdicts(now)
	for route, at := range l.lastAnswers() {
		if now.Sub(at) >= doubtAfter && ev.firewall.MayHaveDropped(route, at) {
			delete(answered, route)
		}
	}
	if len(l.routes) > 0 {
		ev.advertise(failures, holds)
	}
	if !slices.Equal(failures, ev.failures) || now.Sub(ev.file.writtenAt) >= saveEvery {
		ev.save(now)
	}

	ev.mu.Lock()
	defer ev.mu.Unlock()
	ev.failures, ev.answered = failures, answered
	ev.cuts = ev.cutLists.problems(cluster.KindGateway.Named(ev.env.Node), held)
	totals := make(map[uint16]status.Connects, len(ev.totals))
	for id, total := range ev.totals {
		if l.routes[id] != nil { // drop the totals of deleted routes
			totals[id] = total
		}
	}
	for t, n := range attemptCounts {
		totals[t.route] = totals[t.route].Plus(n, 0) // n attempts
	}
	for t, n := range answers {
		totals[t.route] = totals[t.route].Plus(0, n) // n answers
	}
	ev.totals = totals
}

// drainAttempts returns the connection attempts of the last period, from conntrack events. Only a holder subscribes to them.
func (ev *evaluator) drainAttempts(isHolder bool) tally {
	attemptCounts := tally{}
	ev.lastAttempts = map[target]conntrack.Tuple{}
	if !isHolder {
		ev.attempts.Close()
	} else if err := ev.attempts.Drain(ev.env.SNAT.Zone, func(e *conntrack.Entry) {
		t := target{snat.RouteOf(e.Mark), ev.anchors.VIP(e.VIP()), netip.AddrPortFrom(e.Original.Dst, e.Original.DstPort)}
		if attemptCounts.add(t); attemptCounts[t] > 0 {
			ev.lastAttempts[t] = e.Reply
		}
	}); err != nil {
		ev.env.Log.Warn("cannot follow the partners' health", "error", err)
	}
	return attemptCounts
}

// recordLoneReplies finds the partners that have sent a SYN-ACK which the pod has not acknowledged, as when the pod's node drops
// the tunnel's packets. Answered is not called for those. It looks up one attempt of each destination that seems silent.
func (ev *evaluator) recordLoneReplies(attempts map[target]conntrack.Tuple, now time.Time) error {
	suspects := slices.DeleteFunc(ev.ledger.suspects(), func(t target) bool { return attempts[t] == conntrack.Tuple{} })
	if len(suspects) == 0 {
		return nil
	}
	table, err := conntrack.NewWriter()
	if err != nil {
		return err
	}
	defer table.Close()
	for _, t := range suspects {
		switch e, err := table.Find(attempts[t], ev.env.SNAT.Zone); {
		case errors.Is(err, fs.ErrNotExist): // a reset in reply to a SYN deletes the entry
		case err != nil:
			return err
		case e.Status&conntrack.SeenReply != 0:
			ev.ledger.recordAnswer(t, now)
		}
	}
	return nil
}

// adoptOthersFailures copies the failing partners that other gateways have advertised into the ledger. It accepts a gateway's
// report only for the VIPs which that gateway holds. It also notes which holders' reports are incomplete.
func (ev *evaluator) adoptOthersFailures(now time.Time) {
	states := ev.env.States()
	holders := map[netip.Addr]string{} // the holder of each VIP that this gateway does not hold itself
	for _, s := range states {
		if s.Role != election.Holder {
			holders[netip.MustParseAddr(s.VIP)] = s.Holder
		}
	}
	lacking := map[string]int{} // by gateway
	for _, m := range ev.members() {
		theirs := news.Of(m)
		isOtherMember := !m.Self && m.Name != ""
		if !isOtherMember || m.Advert == "" || theirs.NoVerdicts {
			continue
		}
		ev.ledger.adopt(func(source netip.Addr) bool { return holders[ev.env.Blocks.VIP(source)] == m.Name }, theirs.Failing, now)
		lacking[m.Name] = theirs.Lacking()
	}
	for _, s := range states {
		if s.Role == election.Holder {
			lacking[s.Holder] = ev.board.Published().Lacking()
		}
		ev.cutLists.update(netip.MustParseAddr(s.VIP), s.Holder, lacking[s.Holder], now)
	}
	maps.DeleteFunc(ev.cutLists, func(vip netip.Addr, _ cutList) bool {
		return !slices.ContainsFunc(states, func(s election.Status) bool { return s.VIP == vip.String() })
	})
}

// advertise tells the other gateways the failing partners. Those of the held VIPs come first. The others follow, so that they
// are in the news already when this gateway takes their VIPs over.
func (ev *evaluator) advertise(failures []failure, holds func(netip.Addr) bool) {
	var own, others []news.Failing
	for _, f := range failures {
		if holds(f.Source) {
			own = append(own, f.Failing)
		} else {
			others = append(others, f.Failing)
		}
	}
	ev.board.Edit(func(n *news.News) {
		n.Failing = slices.Concat(own, others)
		n.FailingAsHolder = len(own)
		n.NoVerdicts = false
	})
}
