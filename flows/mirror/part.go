package mirror

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/flows"
	"github.com/sallyport/sallyport/flows/conntrack"
	"github.com/sallyport/sallyport/flows/stream"
	"github.com/sallyport/sallyport/host/priority"
	"github.com/sallyport/sallyport/inspect"
)

// part is a replica's part in one VIP's connections: it tells, or it follows.
type part struct {
	mirror *Mirror
	scope  conntrack.Scope
	log    *slog.Logger

	telling telling
	again   chan struct{} // it was elected once more

	mu        sync.Mutex
	following *stream.Following // while another holds
	interrupt func()            // ends its stream
	bytes     uint64            // of earlier streams
	snapshots uint64
	failing   string         // why the last stream ended
	since     time.Time      // from when on it has been so
	have      flows.Position // what this kernel has of what holders told
	exact     bool           // it has nothing else
	whole     bool           // it lacked nothing of the last holder's
	lacking   bool           // this kernel refused some of it
	kept      time.Time      // when all entries here were made a standby's; zero: they are a holder's
	refused   uint64         // entries that this kernel did not take
	refusal   string         // the last reason
	refusedAt time.Time
}

// role of a replica in respect of one VIP's connections.
type role struct {
	holder string
	term   uint64
	since  time.Duration // CLOCK_BOOTTIME
}

// run follows the election until the context ends.
func (p *part) run(ctx context.Context) error {
	var now role
	adrift := false // it held, and nobody is known to hold
	end := func() {}
	defer func() { end() }()
	// The election says when it changes; that a lease is over shows by the time alone.
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		changed := p.mirror.Holds.Changed()
		s := p.mirror.Holds.State(p.scope.VIP)
		want := role{s.Holder, s.Term, s.Since}
		switch feed := p.telling.feed.Load(); {
		case want.holder == "" || want.holder == p.mirror.Name && s.Role != election.Holder:
			// Nobody has the connections now, as far as is known here.
			if now.holder == p.mirror.Name && !adrift {
				adrift = true
				p.mirror.audit.Adrift(p.scope.VIP)
			}
		case want.holder != now.holder:
			end()
			end, now, adrift = p.begin(ctx, want), want, false
		case want.term > now.term && feed != nil:
			feed.Raise(want.term)
			now = want
			select {
			case p.again <- struct{}{}:
			default:
			}
		}
		if adrift && want.holder == p.mirror.Name && s.Role == election.Holder {
			adrift = false
			p.mirror.audit.Holds(p.scope.VIP, want.holder)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-ticker.C:
		}
	}
}

// begin takes a role, until end is called, which returns when nothing of it runs.
func (p *part) begin(ctx context.Context, r role) (end func()) {
	p.mirror.audit.Holds(p.scope.VIP, r.holder)
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	if r.holder == p.mirror.Name {
		wait := time.Duration(0)
		if p.released() { // a standby's entries are liberal, and their timeouts are only too long
			wait = restoreLate
		}
		// From here on events are told; snapshots have what was before.
		have, exact := p.position()
		feed := p.telling.begin(r.since, func(stray bool) *stream.Feed {
			return p.mirror.server.Lead(p.scope.VIP.String(), r.term, have, exact && !stray, held{p})
		})
		running.Go(func() {
			for pause(ctx, wait) {
				next := time.Now().Add(restoreLate)
				priority.Ordinary(func() { p.takeOver(ctx) })
				select {
				case <-ctx.Done():
					return
				case <-p.again: // another may have held meanwhile, unheard of here
					wait = time.Until(next)
				}
			}
		})
		return func() {
			// What has happened by now is counted; a busy machine has a second to read it.
			soon, enough := context.WithTimeout(ctx, time.Second)
			err := held{p}.Flush(soon)
			enough()
			p.telling.end()
			p.mirror.server.Retire(p.scope.VIP.String())
			cancel()
			running.Wait()
			b, have := feed.Feedback(), feed.Position()
			p.mu.Lock()
			defer p.mu.Unlock()
			p.have, p.exact = have, err == nil
			p.bytes, p.snapshots = p.bytes+b.Bytes, p.snapshots+b.Snapshots
		}
	}
	running.Go(func() { priority.Ordinary(func() { p.follow(ctx, r) }) })
	return func() {
		p.mu.Lock()
		p.whole = p.whole && (p.failing == "" || time.Since(p.since) < patient)
		p.mu.Unlock()
		cancel()
		running.Wait()
	}
}

// position is what this kernel has of what holders told, and whether it has nothing else.
func (p *part) position() (have flows.Position, exact bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.have, p.exact && !p.lacking
}

// released tells whether the entries here were a standby's, which they are no more.
func (p *part) released() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	kept := p.kept
	p.kept = time.Time{}
	return !kept.IsZero()
}

// takeOver makes the entries here those of a holder.
func (p *part) takeOver(ctx context.Context) {
	began := time.Now()
	switch n, err := restore(ctx, p.scope, p.mirror.timeouts); {
	case err == nil:
		p.log.Info("connections taken over", "changed", n, "took_ms", time.Since(began).Milliseconds())
	case ctx.Err() == nil:
		p.log.Error("not all connections taken over have ordinary timeouts", "error", err)
	}
}

// keep makes the entries here a standby's, where no snapshot has.
func (p *part) keep(ctx context.Context) {
	w, err := conntrack.NewWriter()
	n := 0
	if err == nil {
		defer w.Close()
		defer context.AfterFunc(ctx, w.Close)()
		n, err = p.scope.Keep(w, p.mirror.timeouts)
	}
	switch {
	case err == nil:
		p.mu.Lock()
		defer p.mu.Unlock()
		p.kept = time.Now()
		p.log.Debug("connections kept for another holder", "changed", n)
	case ctx.Err() == nil:
		p.log.Error("not all connections that went elsewhere are kept here for as long as they live there", "error", err)
	}
}

// Neither a handshake with a new holder is for the moment in which packets that waited for a VIP are
// let go, nor is reading the kernel's table, which holds up packets for milliseconds wherever it is
// done. That is not to be done all the time, either, where elections follow each other.
const (
	followSoon  = 50 * time.Millisecond
	restoreLate = time.Second
	// keepAnew is when entries that no snapshot has renewed are. It is less than they last.
	keepAnew = 6 * time.Hour
)

// pause tells whether it was to its end.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

const (
	retryFirst = 50 * time.Millisecond
	retryMost  = 2 * time.Second
)

// follow has one stream after the other until the role ends.
func (p *part) follow(ctx context.Context, r role) {
	w, err := conntrack.NewWriter()
	if err != nil {
		p.log.Error("connections are not replicated to this gateway", "error", err)
		return
	}
	defer w.Close()
	retry := retryFirst
	p.mu.Lock()
	whole := p.whole && !p.lacking
	p.exact, p.lacking = p.exact && !p.lacking, false
	p.failing, p.since, p.whole = "the first snapshot has not arrived", time.Now(), false
	p.mu.Unlock()
	pause(ctx, followSoon)
	var keeping sync.WaitGroup
	defer keeping.Wait()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.failing = ""
	}()
	for ctx.Err() == nil {
		at, err := p.mirror.address(r.holder)
		if err == nil {
			have, exact := p.position()
			s := &stream.Following{
				Ring: p.mirror.ring, Name: p.mirror.Name, VIP: p.scope.VIP.String(), Term: r.term, At: at,
				Table: &table{part: p, writer: w}, Have: have, Exact: exact && !p.telling.astray(), Whole: whole, InStep: func(snapshot bool) {
					retry = retryFirst
					if p.inStep(r.holder, snapshot) {
						keeping.Go(func() {
							if pause(ctx, restoreLate) {
								priority.Ordinary(func() { p.keep(ctx) })
							}
						})
					}
					p.mirror.audit.Settled(ctx, p.scope.VIP)
				},
			}
			once, interrupt := context.WithCancel(ctx)
			p.set(s, interrupt)
			err = cmp.Or(s.Run(once), stream.ErrRenew)
			p.set(nil, nil)
			interrupt()
			p.mu.Lock()
			p.bytes += s.Bytes()
			p.have, p.exact = s.Position()
			p.mu.Unlock()
		}
		if ctx.Err() != nil {
			return
		}
		p.failed(r.holder, err)
		p.mirror.audit.Unsettled(p.scope.VIP)
		pause(ctx, retry)
		retry = min(2*retry, retryMost)
	}
}

func (p *part) set(s *stream.Following, interrupt func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.following, p.interrupt = s, interrupt
}

// compare has a standby begin its stream anew, with a snapshot.
func (p *part) compare() {
	p.telling.miss()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.interrupt != nil {
		p.interrupt()
	}
}

// inStep notes that this kernel has the holder's connections, and tells whether they are yet to be
// made a standby's.
func (p *part) inStep(holder string, snapshot bool) (keep bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.log.Info("in step with the holder's connections", "holder", holder, "snapshot", snapshot, "took_ms", time.Since(p.since).Milliseconds())
	p.failing, p.whole = "", true
	if snapshot {
		p.kept = time.Now()
		p.telling.agree()
	}
	return time.Since(p.kept) > keepAnew
}

func (p *part) failed(holder string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.failing == "" {
		p.since = time.Now()
	}
	p.failing = err.Error()
	p.log.Debug("the stream of connections is begun anew", "holder", holder, "error", err)
}

// patient is how long a stream may be down before it is a problem, and how long a
// refusal of the kernel is named.
const patient = 10 * time.Second

func (p *part) trouble() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.failing != "" && time.Since(p.since) > patient:
		return "its connections are not replicated to this gateway: " + p.failing
	case !p.refusedAt.IsZero() && time.Since(p.refusedAt) < patient:
		return fmt.Sprintf("this kernel refused %d of its connections, the last one: %s", p.refused, p.refusal)
	}
	return ""
}

func (p *part) refuse(n int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refused += uint64(n)
	p.lacking = true
	p.refusal, _, _ = strings.Cut(err.Error(), "\n")
	if time.Since(p.refusedAt) > patient {
		p.log.Warn("the kernel refuses replicated connections", "error", p.refusal)
	}
	p.refusedAt = time.Now()
}

func (p *part) replication() inspect.Replication {
	p.mu.Lock()
	r := inspect.Replication{Bytes: p.bytes, Snapshots: p.snapshots, Refused: p.refused}
	if p.following != nil {
		r.InStep, r.Bytes, r.WithoutCallbacks = p.following.Synced(), r.Bytes+p.following.Bytes(), p.following.WithoutCallbacks()
	}
	p.mu.Unlock()
	if f := p.telling.feed.Load(); f != nil {
		b := f.Feedback()
		r.Bytes, r.Snapshots = r.Bytes+b.Bytes, r.Snapshots+b.Snapshots
		for _, s := range b.Standbys {
			r.Standbys = append(r.Standbys, inspect.Standby{Name: s.Name, InStep: s.Complete, LagSeconds: s.Lag.Seconds(), Callbacks: s.Callbacks})
		}
		slices.SortFunc(r.Standbys, func(a, b inspect.Standby) int { return strings.Compare(a.Name, b.Name) })
	}
	return r
}
