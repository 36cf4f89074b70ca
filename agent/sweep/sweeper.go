// Package sweep deletes or resets the conntrack entries that have become stale, for example because their pod or route was
// deleted. It also keeps the policy routes of former VIPs while they have connections.
//
// In an "apply", the agent writes its view (the cached cluster state) to the kernel. Each apply ends with a "sweep". The sweep
// reads the entries that the change may concern, and does to each what package verdict decides.
//
// A connection is ended only on evidence that it is stale. That is in these cases:
//
//   - Its pod has left the view, or the pod's interface is gone. An unreachable API server does not remove pods from the view.
//   - No route gives the connection its VIP any more. The agent first waits 5 s, because the route may be about to be replaced.
//     It does not wait if the VIP has no route left.
//   - No route gives the connection its VIP, and the holder has no conntrack entry for it. The holder is asked twice, because a
//     new holder may still be fetching its entries. Once is enough if the pod has just lost a route.
//   - The holder says that it has ended the connection, whose address in a block has passed to another tenant.
//   - The route's namespaceSelector no longer matches the labels of the pod's namespace.
//   - No route that may have given the connection its VIP has selected the pod for 20 s.
//   - It is a TCP connection attempt (a "connect"), and an edit of the routes has given it another VIP or none. It is ended if it
//     still has no reply half a second later. If the partner was only slow, the client gets an error and can connect again.
//   - It is a flow without a reply, and its route or VIP has changed. One-way UDP then continues as a new flow.
//   - It uses a former VIP that seems dead, while a current VIP answers. A VIP seems dead if it answers neither pings nor TCP for
//     30 s, or refuses connections to the holder's port for agents. A working VIP seems dead only if a firewall blocks that
//     VIP and not the current one.
package sweep

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/agent/ctmark"
	"github.com/sallyport/sallyport/agent/sweep/verdict"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/conntrack/prompt"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
)

// Scope selects the conntrack entries that a dump passes to Stale. The dump deletes those for which Stale returns true.
type Scope struct {
	Everything bool
	Pods       []netip.Addr // the pods whose entries are read, if Everything is false
	Callbacks  bool         // pods may have inbound connections to a VIP; in such an entry, the pod is the reply's source
	Stale      func(*conntrack.Entry) bool
}

// Config of a Sweeper.
type Config struct {
	Marks *ctmark.Marks
	// Dump reads the entries of a Scope. The agent's search for leaks (connections that bypass the VIP) implements it. A stale
	// entry may be the only evidence of a leak, so that search must see it before it is deleted.
	Dump func(Scope) error
	// Prompt makes the pods send an ACK on the connections. From that ACK, the holder recreates a conntrack entry that it has
	// lost (see package keepalive). The packet that triggers such an ACK is a "prompt".
	Prompt func(context.Context, []conntrack.Entry) error
	// MissingAtHolder returns those of the connections for which the VIP's holder has no entry. If the VIP has no holder, the
	// call blocks for minutes.
	MissingAtHolder func(ctx context.Context, vip netip.Addr, open []conntrack.Entry) []conntrack.Tuple
	// EndedAtHolder returns the entries of the connections that the VIP's holder has ended. It may block for a minute.
	EndedAtHolder func(ctx context.Context, vip netip.Addr) []conntrack.Entry
	// Reapply asks for another apply, which ends with a sweep.
	Reapply func()
	// SavedPods are the node's pods in the view that the previous agent has saved. Their addresses may have other pods by now.
	SavedPods []cluster.Pod
	Log       *slog.Logger
}

// View is what an apply has written to the kernel.
type View struct {
	cluster.Snapshot // this node's part
	Plan             cluster.Plan
	PolicyRoutes     []tunnel.PolicyRoute
	IPv6             bool // whether the node has IPv6 rules; they are removed with the last IPv6 route
	// RulesWereMissing is true if the kernel may have lacked some of the agent's rules before this apply. The dump then covers
	// all selected pods, to find their leaks.
	RulesWereMissing bool
}

// Sweeper remembers what has changed since the last sweep that succeeded. Only the apply may use it.
type Sweeper struct {
	cfg             Config
	change          verdict.Change                // the state at the last sweep and now
	pods            []cluster.Pod                 // the pods from which change.Owners was built
	policyRoutes    map[uint32]tunnel.PolicyRoute // of the last sweep, by the VIP's mark
	staleConnects   []batch                       // connects to judge again after answerWithin, the oldest first
	toRecover       []batch                       // connections to prompt, or to look up at the holder, the oldest first
	watched         watched                       // connections that would hang if the holder lost them; see pollHolders
	mayHaveRevoked  bool                          // a route may have stopped allowing a namespace since the last sweep
	missingAtHolder sync.Map                      // the tuples of connections that a holder lacks
	endedAtHolder   sync.Map                      // the tuples of connections that a holder has ended, each with its VIP
	askingForEnded  sync.Map                      // the VIPs for which AskForEnded is waiting
}

// batch has connections that the first sweep after due must handle.
type batch struct {
	due    time.Time
	tuples []conntrack.Tuple
}

// answerWithin is how long a TCP connect may still be answered after an edit of its route has made it stale. Most such connects
// are just waiting for their SYN-ACK. The time is shorter than that of the first retransmission.
const answerWithin = 500 * time.Millisecond

// New returns a Sweeper. saved is the plan of the previous agent, whose routes may have been deleted since.
func New(cfg Config, saved cluster.Plan) *Sweeper {
	s := &Sweeper{cfg: cfg, change: verdict.Change{
		MarkOf: cfg.Marks.KnownMark, ResetMark: steer.ResetMark(cfg.Marks.Layout).Value, Routes: &verdict.History{},
	}}
	s.change.Routes.RecordPlan(saved, time.Now())
	s.change.Routes.RecordDeselections(saved)
	return s
}

// Sweep ends the connections that the view has made stale. The view's rules must be in the kernel.
func (s *Sweeper) Sweep(v View) error {
	s.recordView(v)
	// c.Owners has the pod of each address now, and c.FormerOwners the pods that have lost an address since the last sweep.
	c := &s.change
	endedAddrs := c.Owners.EndedAddrs(c.FormerOwners)
	// Usually only the entries of the affected pods are read. All entries are read in four cases:
	//   - This is the first sweep (FormerOwners is nil).
	//   - A route may have stopped allowing a namespace.
	//   - The VIPs' policy routes have changed.
	//   - The 5 s wait after a route's deletion is over (Due).
	rulesChanged := s.mayHaveRevoked || !maps.Equal(s.policyRoutes, c.PolicyRoutes)
	scope := Scope{
		Everything: c.FormerOwners == nil || rulesChanged || c.Routes.Due(),
		Pods:       slices.Concat(c.AffectedPods(), endedAddrs, c.Routes.DuePods()),
		Callbacks:  s.cfg.Marks.HadCallbacks(),
	}
	if v.RulesWereMissing {
		scope.Pods = append(scope.Pods, v.Plan.PodAddrs()...)
	}
	var resets []conntrack.Entry
	var unansweredConnects, toRecover []conntrack.Tuple
	scope.Stale = func(e *conntrack.Entry) bool {
		if verdict.DependsOnHolderEntry(c, e) {
			s.watched.Add(e.Original)
		}
		switch f := verdict.Of(c, e); {
		case f == verdict.Keep:
		case isConnect(e) && !c.PodGone(e) && !c.Replaced[e.Original.Src]: // its SYN-ACK may be on the way, so it is judged after answerWithin
			unansweredConnects = append(unansweredConnects, e.Original)
		case f == verdict.Delete:
			return true
		case f == verdict.Prompt, f == verdict.Ask: // the holder may have lost its entry: see recoverConnections
			toRecover = append(toRecover, e.Original)
		default: // verdict.Reset
			resets = append(resets, *e)
		}
		return false
	}
	if scope.Everything || len(scope.Pods) > 0 {
		if err := s.cfg.Dump(scope); err != nil {
			return err
		}
	}
	if err := errors.Join(
		s.reset(resets, v), s.endStaleConnects(v), s.recoverConnections(), s.pollHolders(),
		s.handleMissingAtHolder(v), s.resetEndedAtHolder(v),
	); err != nil {
		return err
	}
	s.postpone(&s.staleConnects, unansweredConnects, answerWithin)
	s.postpone(&s.toRecover, toRecover, holderLag)
	c.Routes.ForgetExpired()
	if c.FormerOwners == nil || len(endedAddrs) > 0 {
		s.cfg.Marks.Forget(func(addr netip.Addr) bool { return c.Owners.OwnershipEnded(c.FormerOwners, addr) }, c.Owners, v.Plan)
	}
	c.Before = v.Plan
	c.FormerOwners = cluster.Owners{}
	c.Replaced = nil
	s.policyRoutes, s.mayHaveRevoked = c.PolicyRoutes, false
	return nil
}

func (s *Sweeper) postpone(queue *[]batch, tuples []conntrack.Tuple, wait time.Duration) {
	if len(tuples) > 0 {
		*queue = append(*queue, batch{due: time.Now().Add(wait), tuples: tuples})
		time.AfterFunc(wait, s.cfg.Reapply)
	}
}

// recordView updates s.change with the view that has just been applied.
func (s *Sweeper) recordView(v View) {
	c := &s.change
	if c.Owners == nil {
		c.Owners = cluster.OwnersOf(v.Pods)
		c.Replaced = c.Owners.Replaced(cluster.OwnersOf(s.cfg.SavedPods))
		for addr := range c.Replaced {
			c.Routes.ForgetPod(addr)
		}
	} else {
		former := c.Owners.Update(s.pods, v.Pods)
		c.FormerOwners.AddMissing(former)
		for addr := range former {
			c.Routes.ForgetPod(addr)
		}
	}
	s.pods = v.Pods
	c.After = v.Plan
	permissions, mayHaveRevoked := c.Permissions.Next(v.Snapshot)
	c.Permissions, s.mayHaveRevoked = permissions, s.mayHaveRevoked || mayHaveRevoked
	c.PolicyRoutes = make(map[uint32]tunnel.PolicyRoute, len(v.PolicyRoutes))
	for _, w := range v.PolicyRoutes {
		c.PolicyRoutes[w.Mark] = w
	}
	if c.Routes.RecordPlan(v.Plan, time.Now()) { // a route was deleted or has returned
		time.AfterFunc(verdict.DeletionGrace, s.cfg.Reapply)
	}
	if c.Routes.RecordDeselections(v.Plan) {
		time.AfterFunc(cluster.DeselectionGrace, s.cfg.Reapply)
	}
}

// isConnect reports whether the entry is a TCP connection attempt that has had no reply.
func isConnect(e *conntrack.Entry) bool {
	return e.Original.Protocol == unix.IPPROTO_TCP && e.Status&conntrack.SeenReply == 0
}

// endStaleConnects handles the due batches of s.staleConnects. It judges each connect again, by the current plan.
func (s *Sweeper) endStaleConnects(v View) error {
	c := s.change
	// verdict.Of deletes a connect that bypasses the VIP only if a route matches it now and none did in Before. But Before
	// already has the edit that made these connects stale, so it is emptied in this copy.
	c.Before = cluster.Plan{}
	for ; len(s.staleConnects) > 0 && !time.Now().Before(s.staleConnects[0].due); s.staleConnects = s.staleConnects[1:] {
		judged := map[verdict.Verdict][]conntrack.Entry{}
		if err := conntrack.LookUp(s.staleConnects[0].tuples, func(e *conntrack.Entry) {
			f := verdict.Of(&c, e)
			judged[f] = append(judged[f], *e)
		}); err != nil {
			return err
		}
		// End resets the entries that its third argument selects, and deletes the others. never selects none.
		if err := errors.Join(End(s.cfg.Marks.Layout, judged[verdict.Delete], never, s.cfg.Log), s.reset(judged[verdict.Reset], v)); err != nil {
			return err
		}
	}
	return nil
}

// promptAgainAfter is the delay between the two prompts that reset an idle connection. To reset a connection, End makes an
// nftables rule answer the pod's next packet with a TCP reset. An idle pod sends no packet, so End also sends it a prompt. But
// for up to a second, the fast path may carry the pod's ACK past that rule, so reset sends a second prompt.
const promptAgainAfter = 2 * time.Second

// reset resets the connections. If the node has no rules for an entry's address family, it deletes the entry and leaves the
// reset to the partner.
func (s *Sweeper) reset(entries []conntrack.Entry, v View) error {
	if len(entries) == 0 {
		return nil
	}
	marks := s.cfg.Marks
	time.AfterFunc(promptAgainAfter, func() {
		isOpen := func(e *conntrack.Entry) bool { return marks.Of(e) != 0 && e.Open() }
		open, dumpErr := conntrack.Dump(conntrack.Mark(steer.ResetMark(marks.Layout)), isOpen)
		_, err := prompt.Send(context.Background(), open)
		if err = errors.Join(dumpErr, err); err != nil {
			s.cfg.Log.Warn("cannot reset idle connections of a deleted route", "error", err)
		}
	})
	return End(marks.Layout, entries, func(e *conntrack.Entry) bool { return e.Original.Src.Is4() || v.IPv6 }, s.cfg.Log)
}

// holderLag is how much later than this node a holder may learn of a route. Until then it would drop the ACK that a prompt
// triggers, and a connection gets only a few prompts (see package prompt).
const holderLag = 3 * time.Second

// recoverConnections handles the due batches of s.toRecover. A route of these connections' pods was deleted, so the holder may
// have deleted their entries too. If a current route allows a connection, the pod gets a prompt. If a prompt would harm the
// connection or cannot help it, the holder is asked whether it still has an entry.
func (s *Sweeper) recoverConnections() error {
	c := &s.change
	for ; len(s.toRecover) > 0 && !time.Now().Before(s.toRecover[0].due); s.toRecover = s.toRecover[1:] {
		var open []conntrack.Entry
		toAsk := map[netip.Addr][]conntrack.Entry{}
		if err := conntrack.LookUp(s.toRecover[0].tuples, func(e *conntrack.Entry) {
			if f := verdict.IfLost(c, e); f == verdict.Prompt && e.Promptable() {
				open = append(open, *e)
			} else if f != verdict.Keep {
				vip := c.PolicyRoutes[c.MarkOf(e)].VIP
				toAsk[vip] = append(toAsk[vip], *e)
			}
		}); err != nil {
			return err
		}
		s.prompt(open)
		for vip, entries := range toAsk {
			go func() {
				for _, tuple := range s.cfg.MissingAtHolder(context.Background(), vip, entries) {
					s.missingAtHolder.Store(tuple, true)
				}
				s.cfg.Reapply()
			}()
		}
	}
	return nil
}

// handleMissingAtHolder handles the connections for which a holder has said that it has no entry. The current plan decides
// whether each is reset, deleted or prompted.
func (s *Sweeper) handleMissingAtHolder(v View) error {
	var tuples []conntrack.Tuple
	for tuple := range s.missingAtHolder.Range {
		tuples = append(tuples, tuple.(conntrack.Tuple))
	}
	if len(tuples) == 0 {
		return nil
	}
	judged := map[verdict.Verdict][]conntrack.Entry{}
	err := conntrack.LookUp(tuples, func(e *conntrack.Entry) {
		f := verdict.IfLost(&s.change, e)
		judged[f] = append(judged[f], *e)
	})
	if err = errors.Join(err, s.reset(judged[verdict.Reset], v), End(s.cfg.Marks.Layout, judged[verdict.Delete], never, s.cfg.Log)); err != nil {
		return err
	}
	s.prompt(judged[verdict.Prompt])
	for _, tuple := range tuples {
		s.missingAtHolder.Delete(tuple)
	}
	return nil
}

// prompt makes the pods send an ACK on the connections. It does not wait, because prompts are paced, and new pods wait for this
// apply.
func (s *Sweeper) prompt(open []conntrack.Entry) {
	if len(open) == 0 {
		return
	}
	go func() {
		if err := s.cfg.Prompt(context.Background(), open); err != nil {
			s.cfg.Log.Warn("cannot recover idle connections of a replaced route", "error", err)
		}
	}()
}
