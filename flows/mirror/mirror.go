// Package mirror keeps the connections of every VIP in the kernels of all gateways: of a VIP
// that this one holds it tells the others, of any other it follows the holder.
package mirror

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/audit/recorder"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/election/gossip"
	"github.com/sallyport/sallyport/flows/conntrack"
	"github.com/sallyport/sallyport/flows/stream"
	"github.com/sallyport/sallyport/host/boottime"
	"github.com/sallyport/sallyport/host/priority"
	"github.com/sallyport/sallyport/inspect"
	"github.com/sallyport/sallyport/tunnel"
)

// Holds says who holds the VIPs.
type Holds interface {
	State(vip netip.Addr) election.Status
	// Changed is closed when any VIP has another holder or term than now.
	Changed() <-chan struct{}
}

// Config of a Mirror.
type Config struct {
	Name string         // this gateway's
	At   netip.AddrPort // where it tells others; they have the same port
	Keys [][]byte       // those of the gossip
	Zone uint16         // of connection tracking, that the connections are in
	Ways []tunnel.Way   // of the VIPs
	Mask uint32         // of the marks of the ways

	Holds   Holds
	Members func() []gossip.Member
	// Lag is told how late each standby's kernel had a change.
	Lag func(time.Duration)
	// Recorder hears of connections, and of holders; nil: nothing is recorded.
	Recorder *recorder.Config
}

// Mirror is one gateway's part in the connections of all VIPs.
type Mirror struct {
	Config
	log *slog.Logger

	ring     *stream.Ring
	server   *stream.Server
	timeouts conntrack.Timeouts
	ended    ended
	audit    *recorder.Recorder // nil: nothing is recorded

	parts    []*part
	byVIP    map[netip.Addr]*part
	overruns atomic.Uint64

	listener atomic.Pointer[conntrack.Listener]
}

// New starts nothing.
func New(cfg Config, log *slog.Logger) (*Mirror, error) {
	ring, err := stream.NewRing(cfg.Keys)
	if err != nil {
		return nil, err
	}
	timeouts, err := conntrack.ReadTimeouts()
	if err != nil {
		return nil, err
	}
	began := time.Now()
	m := &Mirror{
		Config: cfg, log: log, ring: ring, timeouts: timeouts,
		server: stream.NewServer(ring, func() time.Duration { return time.Since(began) }, log),
		byVIP:  map[netip.Addr]*part{},
	}
	m.server.Lag = cfg.Lag
	if cfg.Recorder != nil {
		m.audit = recorder.New(*cfg.Recorder, m.Zone, m.listener.Load, log)
	}
	for _, w := range cfg.Ways {
		p := &part{
			mirror: m, again: make(chan struct{}, 1), log: log.With("vip", w.VIP.String()),
			scope: conntrack.Scope{VIP: w.VIP, Zone: m.Zone, Mark: conntrack.Mark{Value: w.Mark, Mask: cfg.Mask}},
		}
		m.parts, m.byVIP[w.VIP] = append(m.parts, p), p
	}
	return m, nil
}

// Run serves until the context ends.
func (m *Mirror) Run(ctx context.Context) error {
	// Before anything is written: the kernel tells the end of an entry only if somebody
	// listened when it was made.
	interest := conntrack.Changes
	if m.audit != nil {
		interest = conntrack.Everything
	}
	listener, err := conntrack.Listen(m.Zone, interest)
	if err != nil {
		return err
	}
	defer listener.Close()
	m.listener.Store(listener)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() (err error) {
		priority.Ordinary(func() { err = listener.Run(ctx, m.events) })
		return err
	})
	if m.audit != nil {
		g.Go(func() error {
			m.audit.Run(ctx)
			return nil
		})
	}
	g.Go(func() error { return m.server.Run(ctx, m.At) })
	for _, p := range m.parts {
		g.Go(func() error { return p.run(ctx) })
	}
	return g.Wait()
}

// events are the kernel's; it never waits for a standby.
func (m *Mirror) events(batch []conntrack.Event) {
	m.audit.Hear(batch)
	for i := range batch {
		ev := &batch[i]
		if ev.Kind == conntrack.New {
			continue // the audit's; where nothing is audited it is not even heard
		}
		if ev.Kind == conntrack.Lost {
			m.overruns.Add(1)
			for _, p := range m.parts {
				p.telling.miss()
			}
			continue
		}
		if p := m.byVIP[ev.Entry.VIP()]; p != nil {
			if c, ok := p.scope.Change(ev); ok {
				p.telling.note(c, ev.Asked)
			}
		}
	}
	now := boottime.Now()
	for _, p := range m.parts {
		p.telling.tell(now)
	}
}

// address of a member's stream server.
func (m *Mirror) address(name string) (netip.AddrPort, error) {
	for _, member := range m.Members() {
		if member.Name == name && !member.Self {
			return netip.AddrPortFrom(member.Addr.Addr(), m.At.Port()), nil
		}
	}
	return netip.AddrPort{}, fmt.Errorf("the address of gateway %s is not known yet", name)
}

// nearlyInStep is how far behind a standby may be when packets begin to wait for it.
const nearlyInStep = 100 * time.Millisecond

// Lack is what keeps a standby from going on with a VIP's connections, "" for nothing.
// A nil mirror's need none.
func (m *Mirror) Lack(addr netip.Addr, standby string) string {
	if m == nil {
		return ""
	}
	if f := m.byVIP[addr].telling.feed.Load(); f != nil {
		for _, s := range f.Feedback().Standbys {
			switch {
			case s.Name != standby:
			case !s.Complete:
				return "is catching up with the connections"
			case s.Lag > nearlyInStep:
				return fmt.Sprintf("lags by %v", s.Lag.Round(time.Millisecond))
			default:
				return ""
			}
		}
	}
	return "does not follow the connections"
}

// Finish returns when a standby has every connection that there is: packets have
// stopped to make any.
func (m *Mirror) Finish(ctx context.Context, addr netip.Addr, standby string) error {
	if m == nil {
		return nil
	}
	feed := m.byVIP[addr].telling.feed.Load()
	if feed == nil {
		return fmt.Errorf("the connections of %s are not told to %s", addr, standby)
	}
	if err := m.flush(ctx); err != nil {
		return err
	}
	return feed.Await(ctx, standby)
}

// flush returns when all that the kernel has told is noted.
func (m *Mirror) flush(ctx context.Context) (err error) {
	listener := m.listener.Load()
	if listener == nil {
		return errors.New("connection-tracking events are not heard yet")
	}
	priority.NotRealTime(func() { err = listener.Flush(ctx) })
	return err
}

// Describe adds what is known of the replication to the VIPs of a status.
func (m *Mirror) Describe(vips []inspect.VIP) {
	for i := range vips {
		if p := m.byVIP[vips[i].Addr]; p != nil {
			r := p.replication()
			r.Overruns = m.overruns.Load()
			vips[i].Replication = &r
		}
	}
}

// Problems name what keeps a standby from being one.
func (m *Mirror) Problems() []cluster.Problem {
	var problems []cluster.Problem
	for _, p := range m.parts {
		if text := p.trouble(); text != "" {
			problems = append(problems, cluster.Problem{
				Object: cluster.KindVIP.Named(p.scope.VIP.String()), Reason: cluster.Unreadable,
				Message: text + "; should this gateway take the VIP over, connections in which the partner speaks first would be lost",
			})
		}
	}
	return problems
}

// SetKeys takes others than those of the start.
func (m *Mirror) SetKeys(keys [][]byte) error { return m.ring.Set(keys) }

// Recorder of the connections; nil: nothing is recorded.
func (m *Mirror) Recorder() *recorder.Recorder { return m.audit }

// End takes what is over since the view before: addresses whose pod is gone, and routes and callbacks that
// are no more. When it returns, nothing that has ended is taken over any more, and what was has been.
func (m *Mirror) End(over []netip.Addr, now cluster.Standing, before, plan cluster.Plan) {
	m.ended.note(over, now, before, plan)
}

// Compare has this kernel's connections compared with their holders' again: some were removed that a holder may
// still have, and would not tell of a second time.
func (m *Mirror) Compare() {
	for _, p := range m.parts {
		p.compare()
	}
}
