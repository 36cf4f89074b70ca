package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/flows"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/gateway/replication/stream"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// replicator replicates one VIP's connections on this gateway: it publishes them as the holder, or follows the holder as a
// standby. To follow is to receive the holder's stream of conntrack changes, and write them to this kernel. A standby's entries
// see no packets, so they get long timeouts until this gateway takes over.
//
// The holder sends the changes in numbered batches, through a "feed" that serves all its standbys. A stream begins with a
// snapshot, a copy of the holder's whole table, unless the standby is up to date and can resume. A flow is a connection in its
// replicated form. The calls of p.mirror.audit tell the audit log who holds the VIP, and whether this kernel has all of its
// entries.
type replicator struct {
	mirror *Mirror         // the state that the replicators of all VIPs share
	scope  conntrack.Scope // the VIP, and which conntrack entries belong to it
	log    *slog.Logger

	publisher publisher                       // has the feed while this gateway is the holder
	reelected reconcile.Signal                // signals that this gateway was elected again, in a newer term
	following atomic.Bool                     // this gateway is a standby
	reader    atomic.Pointer[stream.Follower] // follower, for callers that must not wait for mu
	disputes  disputes                        // the holder's flows that this standby has deleted or refused

	mu            sync.Mutex
	follower      *stream.Follower // the current stream, while another gateway holds the VIP
	interrupt     func()           // ends that stream
	bytes         uint64           // sent or received in streams that have ended
	snapshots     uint64           // sent in streams that have ended
	streamError   string           // why the last stream ended; "" while in sync
	failingSince  time.Time        // since when streamError has been set
	streamPos     flows.Position   // the last batch of changes that this kernel has, and its election term
	exactlyAtPos  bool             // this kernel has no changes beyond that position
	hadAllFlows   bool             // this kernel had all flows of the last holder
	tableWasFull  bool             // the kernel rejected entries for lack of room; they are yet to be fetched
	rejectedSome  bool             // the kernel rejected some of the current holder's entries
	extendedAt    time.Time        // when all entries last got a standby's long timeouts; zero if they have normal ones
	rejectedCount uint64           // how many entries this kernel has rejected
	lastRejection string           // the kernel's last reason
	rejectedAt    time.Time
	deletions     deletions // tracks whether other software has deleted replicated entries
}

// role names the holder of a VIP, which decides whether this gateway publishes or follows.
type role struct {
	holder   string
	term     uint64
	since    time.Duration // when the holder became known, by CLOCK_BOOTTIME
	excluded bool          // the option node= of --vip limits the VIP to other nodes, so this gateway needs no entries
}

// run follows the election until the context ends.
func (p *replicator) run(ctx context.Context) error {
	var current role       // the role whose goroutines are running
	holderUnknown := false // this gateway knew a holder, and knows none now
	end := func() {}       // stops the goroutines of that role
	defer func() { end() }()
	// The election signals its changes, but not the expiry of a lease, which needs polling.
	for {
		changed := p.mirror.Election.Changed()
		s := p.mirror.Election.State(p.scope.VIP)
		excluded, labelsKnown := p.mirror.Election.ExcludedByNodeSelector(p.scope.VIP)
		elected := role{s.Holder, s.Term, s.Since, excluded && s.Holder != p.mirror.Name}
		switch feed := p.publisher.feed.Load(); {
		// If this gateway's Node labels are not known yet, as after a restart, do nothing, so that its entries are kept.
		case !labelsKnown:
		// The next case applies if no holder is known. That includes a gateway that is named as the holder, but has no lease now.
		case elected.holder == "" || elected.holder == p.mirror.Name && s.Role != election.Holder:
			if current.holder != "" && !holderUnknown {
				holderUnknown = true
				p.mirror.audit.HolderUnknown(p.scope.VIP)
			}
		case elected.holder != current.holder || elected.excluded != current.excluded:
			end()
			// failed is true if this gateway has just taken the VIP over from a holder that has failed.
			failed := current.holder != "" && elected.holder == p.mirror.Name && p.mirror.Election.TookOver(p.scope.VIP)
			end, current, holderUnknown = p.begin(ctx, elected), elected, false
			if failed {
				p.mirror.audit.TookOver()
			}
		// Only a holder has a feed. So the next case applies if this gateway was elected again, in a newer term.
		case elected.term > current.term && feed != nil:
			feed.RaiseTerm(elected.term)
			current = elected
			p.reelected.Kick()
		}
		// If the holder was unknown for a while and the same one is back, no case above has told the audit log.
		isActive := elected.holder != p.mirror.Name || s.Role == election.Holder
		if holderUnknown && elected.holder == current.holder && isActive {
			holderUnknown = false
			p.mirror.audit.SetHolder(p.scope.VIP, elected.holder)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-time.After(reconcile.UntilNext(time.Second)):
		}
	}
}

// begin starts the goroutines of a role: those of the holder, of a standby, or of an excluded gateway. end stops them, and
// returns when they are gone.
func (p *replicator) begin(ctx context.Context, r role) (end func()) {
	p.mirror.audit.SetHolder(p.scope.VIP, r.holder)
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	standby := r.holder != p.mirror.Name && !r.excluded
	p.following.Store(standby)
	restored := r.holder == p.mirror.Name && p.restoreDisputed()
	if !standby && (p.disputes.reset() || restored) {
		p.mirror.OnDoubtfulEntries()
	}
	if r.holder == p.mirror.Name {
		wait := time.Duration(0)
		// A new holder must prepare its entries with restoreTimeouts. If it was a standby, that can wait: the entries are already
		// exempt from TCP window checks, and only their timeouts are too long.
		if p.clearExtended() {
			wait = restoreDelay
		}
		// Start the feed (Lead). It publishes the conntrack events from now on, and snapshots cover the earlier ones. diverged is
		// true if this kernel's table has had a change that came from no holder, so that it is not exactly at streamPos.
		streamPos, exactlyAtPos := p.position()
		feed := p.publisher.begin(r.since, func(diverged bool) *stream.Feed {
			return p.mirror.server.Lead(p.scope.VIP.String(), r.term, streamPos, exactlyAtPos && !diverged, holderTable{p})
		})
		p.mirror.becameHolder.Kick()
		running.Go(func() {
			for reconcile.Pause(ctx, wait) {
				next := time.Now().Add(restoreDelay)
				priority.Ordinary(func() { p.restoreTimeouts(ctx) })
				select {
				case <-ctx.Done():
					return
				case <-p.reelected: // another gateway may have held the VIP unnoticed, so restore again
					wait = time.Until(next)
				}
			}
		})
		return func() {
			// The position that is saved below must include all of the kernel's events so far. Wait up to a second until they
			// are read.
			flushCtx, cancelFlush := context.WithTimeout(ctx, time.Second)
			err := holderTable{p}.Flush(flushCtx)
			cancelFlush()
			p.publisher.end()
			p.mirror.server.Retire(p.scope.VIP.String())
			cancel()
			running.Wait()
			b, streamPos := feed.Stats(), feed.Position()
			p.mu.Lock()
			defer p.mu.Unlock()
			p.streamPos, p.exactlyAtPos = streamPos, err == nil
			p.deletions.damaged = false
			p.bytes, p.snapshots = p.bytes+b.Bytes, p.snapshots+b.Snapshots
		}
	}
	work := p.follow
	if r.excluded {
		work = p.deleteEntries
	}
	running.Go(func() { priority.Ordinary(func() { work(ctx, r) }) })
	return func() {
		p.mu.Lock()
		// The table still counts as complete if the stream has been down only briefly, as when its holder has just died.
		p.hadAllFlows = p.hadAllFlows && (p.streamError == "" || time.Since(p.failingSince) < problemWindow)
		p.mu.Unlock()
		cancel()
		running.Wait()
	}
}

// deleteEntries deletes the VIP's entries on a gateway that is no longer its standby. With a standby's long timeouts they would
// otherwise stay for a day.
func (p *replicator) deleteEntries(ctx context.Context, _ role) {
	p.mu.Lock()
	p.streamPos, p.exactlyAtPos, p.hadAllFlows, p.extendedAt = flows.Position{}, false, false, time.Time{}
	p.mu.Unlock()
	p.mirror.audit.Unsynced(p.scope.VIP)
	if !reconcile.Pause(ctx, restoreDelay) {
		return
	}
	if _, err := p.scope.Filter().Forget(p.scope.Has); err != nil {
		p.log.Error("cannot update the conntrack entries of a VIP that moved", "error", err)
	}
}

// position returns the last batch of changes that this kernel has. exactlyAtPos means that the table has exactly the changes up
// to there, so that a stream can resume without a snapshot.
func (p *replicator) position() (streamPos flows.Position, exactlyAtPos bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// If other software has deleted entries, claim to have nothing. Should this gateway be elected now, it then fetches another
	// standby's table.
	if p.deletions.damaged {
		return flows.Position{}, false
	}
	return p.streamPos, p.exactlyAtPos && !p.rejectedSome
}

// clearExtended records that the entries no longer have a standby's long timeouts, and reports whether they had them until now.
func (p *replicator) clearExtended() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	extendedAt := p.extendedAt
	p.extendedAt = time.Time{}
	return !extendedAt.IsZero()
}

// restoreTimeouts gives the VIP's conntrack entries the normal timeouts, and makes them "liberal": exempt from TCP window checks.
func (p *replicator) restoreTimeouts(ctx context.Context) {
	defer p.mirror.changes.Add(1)
	began := time.Now()
	switch n, err := restoreEntries(ctx, p.scope, *p.mirror.timeouts.Load()); {
	case err == nil:
		p.log.Info("connections taken over", "changed", n, "took_ms", time.Since(began).Milliseconds())
	case ctx.Err() == nil:
		p.log.Error("cannot restore the normal timeouts of all conntrack entries after a takeover", "error", err)
	}
}

// extendTimeouts gives the VIP's entries the long timeouts of a standby. A snapshot sets those itself, so this is needed only
// after a stream has resumed without one.
func (p *replicator) extendTimeouts(ctx context.Context) {
	w, err := conntrack.NewWriter()
	n := 0
	if err == nil {
		defer w.Close()
		defer context.AfterFunc(ctx, w.Close)()
		n, err = p.scope.KeepAsStandby(w, *p.mirror.timeouts.Load())
	}
	switch {
	case err == nil:
		p.mu.Lock()
		defer p.mu.Unlock()
		p.extendedAt = time.Now()
		p.log.Debug("connections kept for another holder", "changed", n)
	case ctx.Err() == nil:
		p.log.Error("cannot extend the timeouts of all conntrack entries for the new holder", "error", err)
	}
}

// Right after a VIP has moved, the packets that were queued for it are released, and other work would delay them. followDelay
// postpones a standby's TLS handshake with the new holder. restoreDelay postpones the dump of the kernel's table, which holds
// up packets for milliseconds on any gateway. restoreDelay also spaces the dumps when elections follow each other.
const (
	followDelay  = 50 * time.Millisecond
	restoreDelay = time.Second
	// extendAgainAfter is how old a standby's timeouts must be for a resumed stream to renew them. They last at least a day.
	extendAgainAfter = 6 * time.Hour
)

const (
	minRetryDelay = 50 * time.Millisecond
	maxRetryDelay = 2 * time.Second
)

// follow runs one stream from the holder after another, with backoff, until the role ends.
func (p *replicator) follow(ctx context.Context, r role) {
	p.mu.Lock()
	hadAllFlows := p.hadAllFlows && !p.rejectedSome
	p.exactlyAtPos, p.rejectedSome, p.tableWasFull = p.exactlyAtPos && !p.rejectedSome, false, false
	p.streamError, p.failingSince, p.hadAllFlows = "the first snapshot has not arrived", time.Now(), false
	p.mu.Unlock()
	reconcile.Pause(ctx, followDelay)
	var extending sync.WaitGroup
	defer extending.Wait()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.streamError = ""
	}()
	w, err := conntrack.NewWriter()
	if err != nil {
		p.log.Error("connections are not replicated to this gateway", "error", err)
	}
	for ; err != nil; w, err = conntrack.NewWriter() {
		if p.failed(r.holder, err); !reconcile.Pause(ctx, maxRetryDelay) {
			return
		}
	}
	defer w.Close()
	loop := reconcile.New("replication", p.log, nil)
	loop.Debounce = 0
	loop.Retry = minRetryDelay
	loop.MaxRetry = maxRetryDelay
	loop.Failure = "" // p.failed logs the errors
	loop.Do = func(context.Context) error {
		// If other software has deleted entries, wait until a stream may fetch them again.
		if p.awaitRepair(ctx) {
			hadAllFlows = false
		}
		at, err := p.mirror.address(r.holder)
		if err == nil {
			streamPos, exactlyAtPos := p.position()
			// Have, Exact and HadAllFlows tell the holder what this kernel has. OnCaughtUp is called once the kernel has all of
			// the holder's entries. Its argument says whether that took a snapshot.
			s := &stream.Follower{
				Credentials: p.mirror.credentials, Name: p.mirror.Name, VIP: p.scope.VIP.String(),
				Term: r.term, HolderAddr: at, BlockID: p.mirror.Blocks.ID(p.scope.VIP),
				OnOutdated: func(f flows.Flow) { p.mirror.OnReplicated(p.scope.VIP, f) },
				Gap:        p.gap, OnSnapshot: func() {
					p.disputes.endSnapshot()
					p.reviewDisputes(time.Now(), nil)
				},
				Table: &standbyTable{replicator: p, writer: w}, Have: streamPos,
				Exact: exactlyAtPos && !p.publisher.hasDiverged(), HadAllFlows: hadAllFlows, OnCaughtUp: func(snapshot bool) {
					loop.Recovered()
					p.mirror.Election.MarkSynced(p.scope.VIP)
					if p.markSynced(r.holder, snapshot) {
						extending.Go(func() {
							if reconcile.Pause(ctx, restoreDelay) {
								priority.Ordinary(func() { p.extendTimeouts(ctx) })
							}
						})
					}
					p.mirror.audit.Synced(ctx, p.scope.VIP)
				},
			}
			streamCtx, interrupt := context.WithCancel(ctx)
			p.setStream(s, interrupt)
			err = cmp.Or(s.Run(streamCtx), stream.ErrRenew) // even after a clean end, the loop must start the next stream
			p.setStream(nil, nil)
			interrupt()
			p.mu.Lock()
			p.bytes += s.Bytes()
			p.streamPos, p.exactlyAtPos = s.Position()
			p.mu.Unlock()
		}
		if ctx.Err() == nil {
			p.failed(r.holder, err)
			p.mirror.audit.Unsynced(p.scope.VIP)
		}
		return err
	}
	_ = loop.RunNow(ctx) // it only ends with the context
}

func (p *replicator) setStream(s *stream.Follower, interrupt func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.follower, p.interrupt = s, interrupt
	p.reader.Store(s)
}

// resync forces a snapshot: a holder sends one to each standby, and a standby restarts its stream.
func (p *replicator) resync() {
	p.publisher.markLost() // acts as if conntrack events had been lost
	p.mu.Lock()
	defer p.mu.Unlock()
	p.endStream()
}

// markSynced records that this kernel has the holder's connections, and reports whether the entries still need a standby's
// timeouts.
func (p *replicator) markSynced(holder string, snapshot bool) (extendTimeouts bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.noteCaughtUp(snapshot) { // entries that other software has deleted are still missing
		return false
	}
	p.log.Info("in sync with the holder's connections",
		"holder", holder, "snapshot", snapshot, "took_ms", time.Since(p.failingSince).Milliseconds())
	p.streamError, p.hadAllFlows = "", true
	if snapshot {
		p.extendedAt = time.Now()
		p.publisher.markSynced()
	}
	return time.Since(p.extendedAt) > extendAgainAfter
}

func (p *replicator) failed(holder string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.streamError == "" {
		p.failingSince = time.Now()
	}
	p.streamError = err.Error()
	p.log.Debug("restarting the replication stream", "holder", holder, "error", err)
}

// problemWindow is how long a stream may be down before that is a problem, and for how long it is a problem that the kernel has
// rejected entries.
const problemWindow = 10 * time.Second

func (p *replicator) problem() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	// The first case applies only to a standby, which has no feed. repeatedAt is when other software last deleted entries
	// soon after an earlier deletion.
	case time.Since(p.deletions.repeatedAt) < problemWindow && p.publisher.feed.Load() == nil:
		return "another program keeps deleting its replicated conntrack entries on this host: find and stop what runs conntrack -F or -D"
	case p.streamError != "" && time.Since(p.failingSince) > problemWindow:
		return "its connections are not replicated to this gateway: " + p.streamError
	case p.rejectsEntries():
		return fmt.Sprintf("this kernel rejected %d replicated conntrack entries, most recently: %s", p.rejectedCount, p.lastRejection)
	}
	return ""
}

// rejectsEntries reports whether the kernel has rejected entries within problemWindow. On a standby, it also reports true for
// as long as the entries for which the table had no room are missing. The caller holds p.mu.
func (p *replicator) rejectsEntries() bool {
	rejectedLately := !p.rejectedAt.IsZero() && time.Since(p.rejectedAt) < problemWindow
	return (p.tableWasFull && p.publisher.feed.Load() == nil) || rejectedLately
}

// refetchIfRoom fetches the entries for which the table had no room, once the table is less than 80% full.
func (p *replicator) refetchIfRoom() {
	p.mu.Lock()
	due := p.tableWasFull
	if due {
		count, most, err := conntrack.Size()
		due = err == nil && count < most*8/10
		p.tableWasFull = !due
	}
	p.mu.Unlock()
	if due {
		p.resync()
	}
}

// recordRejection records that the kernel has rejected replicated entries.
func (p *replicator) recordRejection(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rejectedCount += uint64(strings.Count(err.Error(), "\n") + 1) // the error has a line for each refused entry
	p.rejectedSome, p.tableWasFull = true, p.tableWasFull || errors.Is(err, conntrack.ErrNoRoom)
	p.lastRejection, _, _ = strings.Cut(err.Error(), "\n")
	if time.Since(p.rejectedAt) > problemWindow {
		p.log.Warn("the kernel rejects replicated conntrack entries", "error", p.lastRejection)
	}
	p.rejectedAt = time.Now()
}

func (p *replicator) replication() status.Replication {
	gap := p.gap()
	p.mu.Lock()
	r := status.Replication{Bytes: p.bytes, Snapshots: p.snapshots, Refused: p.rejectedCount}
	if p.follower != nil {
		r.InSync = p.follower.Synced() && gap == flows.NoGap
		r.AwaitsHolder = p.follower.Synced() && gap == flows.YoungGap
		r.Bytes += p.follower.Bytes()
	}
	p.mu.Unlock()
	if f := p.publisher.feed.Load(); f != nil {
		b := f.Stats()
		r.Bytes, r.Snapshots = r.Bytes+b.Bytes, r.Snapshots+b.Snapshots
		for _, s := range b.Standbys {
			r.Standbys = append(r.Standbys, status.Standby{
				Name: s.Name, LagSeconds: s.Lag.Seconds(), Callbacks: true,
				InSync: s.Complete && s.Gap <= flows.NoGap, AwaitsHolder: s.Complete && s.Gap == flows.YoungGap,
			})
		}
		slices.SortFunc(r.Standbys, func(a, b status.Standby) int { return strings.Compare(a.Name, b.Name) })
	}
	return r
}

// restoreEntries gives a standby's entries the normal timeouts, and exempts them from TCP window checks. It returns how many it
// had to change, and stops early if the context ends.
func restoreEntries(ctx context.Context, s conntrack.Scope, t conntrack.Timeouts) (int, error) {
	w, err := conntrack.NewWriter()
	if err != nil {
		return 0, err
	}
	defer w.Close()
	defer context.AfterFunc(ctx, w.Close)()
	return s.RestoreForHolder(w, t)
}
