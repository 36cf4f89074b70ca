package replication

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/flows"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/election/gossip"
	"github.com/sallyport/sallyport/gateway/audit/recorder"
	"github.com/sallyport/sallyport/gateway/replication/stream"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// Election gives replication access to the election: who holds each VIP.
type Election interface {
	State(vip netip.Addr) election.Status
	// Changed returns a channel that is closed when the holder or term of any VIP changes.
	Changed() <-chan struct{}
	// MarkSynced is called whenever this standby has caught up with the VIP's holder.
	MarkSynced(vip netip.Addr)
	// TookOver reports whether this gateway holds the VIP because its last holder has failed.
	TookOver(vip netip.Addr) bool
	// ExcludedByNodeSelector reports whether this gateway may not hold the VIP, and so needs none of its connections. sure is
	// false while the answer depends on Node labels that are not known yet.
	ExcludedByNodeSelector(vip netip.Addr) (excluded, sure bool)
}

// Config of a Mirror.
type Config struct {
	Name         string               // this gateway's
	ListenAddr   netip.AddrPort       // where it listens for standbys; all gateways use the same port
	Keys         [][]byte             // the gossip keys
	Zone         uint16               // the conntrack zone of the connections
	PolicyRoutes []tunnel.PolicyRoute // the fwmark and routing table of each VIP
	Blocks       cluster.Blocks       // each VIP's block: a CIDR of further egress IPs that moves with it
	Mask         uint32               // the mask of the marks in PolicyRoutes

	// TunnelEndpoint returns this node's VXLAN endpoint address in an address family.
	TunnelEndpoint func(family inet.Family) netip.Addr

	Election Election
	Members  func() []gossip.Member
	// OnLag is called with the time that each batch of changes took to reach a standby's kernel.
	OnLag func(time.Duration)
	// OnUnplannedPod is called when a replicated connection belongs to a pod that this gateway's plan (its routes with their
	// pods) lacks, so that the gateway can add the pod. It must not block.
	OnUnplannedPod func(pod netip.Addr)
	// OnDoubtfulEntries is called when this gateway takes over entries that its own view had ended, and that it wrote again
	// because the last holder kept them. The gateway must judge them once more. It must not block.
	OnDoubtfulEntries func()
	// WithoutEnded returns the entries, less those of the VIP's connections that this gateway has ended on purpose.
	WithoutEnded func(vip netip.Addr, entries []conntrack.Entry) []conntrack.Entry
	// OnAnswered is called when a destination accepts a connection through this gateway. OnReplicated is called with each
	// connection that this gateway receives as a standby. They must not block.
	OnAnswered, OnReplicated func(vip netip.Addr, f flows.Flow)
	// Recorder configures the audit log of connections and holders; nil: nothing is recorded.
	Recorder *recorder.Config
}

// Mirror replicates the conntrack entries of all VIPs on one gateway, so that connections survive a failover. It has a replicator
// for each VIP:
//   - On the VIP's holder, the replicator streams each change to the standbys, through its publisher.feed.
//   - On a standby, publisher.feed is nil, and the replicator writes the holder's changes into the kernel.
type Mirror struct {
	Config
	log *slog.Logger

	credentials *stream.Credentials
	server      *stream.Server
	timeouts    atomic.Pointer[conntrack.Timeouts]
	tombstones  tombstones         // the deleted pods, routes and callbacks, whose entries are no longer written
	audit       *recorder.Recorder // nil if nothing is recorded; its methods accept that

	replicators  []*replicator // one for each VIP
	byVIP        map[netip.Addr]*replicator
	anchors      conntrack.Anchors // this host's private addresses that a cloud maps to VIPs
	overruns     atomic.Uint64     // how often the kernel has dropped conntrack events
	changes      atomic.Uint64     // see Changes
	becameHolder reconcile.Signal  // signals that this gateway has become the holder of a VIP

	listener atomic.Pointer[conntrack.Listener]
}

// New returns a Mirror. It starts nothing.
func New(cfg Config, log *slog.Logger) (*Mirror, error) {
	credentials, err := stream.NewCredentials(cfg.Keys)
	if err != nil {
		return nil, err
	}
	timeouts, err := conntrack.ReadTimeouts()
	if err != nil {
		return nil, err
	}
	began := time.Now()
	m := &Mirror{
		Config: cfg, log: log, credentials: credentials,
		server: stream.NewServer(credentials, func() time.Duration { return time.Since(began) }, log),
		byVIP:  map[netip.Addr]*replicator{}, anchors: conntrack.AnchorsOf(cfg.PolicyRoutes), becameHolder: reconcile.NewSignal(),
	}
	m.timeouts.Store(&timeouts)
	m.server.Lag = cfg.OnLag
	// The server compares these hashes with a standby's, to learn whether both have the same block for a VIP.
	m.server.Blocks = map[string]uint16{}
	for vip := range cfg.Blocks {
		m.server.Blocks[vip.String()] = cfg.Blocks.ID(vip)
	}
	if cfg.Recorder != nil {
		recorderConfig := *cfg.Recorder
		recorderConfig.Anchors = m.anchors
		recorderConfig.Blocks = cfg.Blocks
		m.audit = recorder.New(recorderConfig, m.Zone, m.listener.Load, log)
	}
	for _, policyRoute := range cfg.PolicyRoutes {
		p := &replicator{
			mirror: m, reelected: reconcile.NewSignal(), log: log.With("vip", policyRoute.VIP.String()),
			scope: conntrack.Scope{
				VIP: policyRoute.VIP, Anchor: policyRoute.Anchor, Block: cfg.Blocks[policyRoute.VIP],
				Zone: m.Zone, Mark: conntrack.Mark{Value: policyRoute.Mark, Mask: cfg.Mask},
			},
		}
		m.replicators, m.byVIP[policyRoute.VIP] = append(m.replicators, p), p
	}
	return m, nil
}

// readTimeoutsEvery is how often the sysctls of the timeouts are read. kube-proxy sets them when it starts, and the kernel
// sends no event for that.
const readTimeoutsEvery = 5 * time.Second

// readTimeouts reads the conntrack timeouts from their sysctls. It keeps the former values if that fails.
func (m *Mirror) readTimeouts(context.Context) {
	if timeouts, err := conntrack.ReadTimeouts(); err == nil {
		m.timeouts.Store(&timeouts)
	}
}

// Run serves until the context ends.
func (m *Mirror) Run(ctx context.Context) error {
	// Subscribe before any entry is written: the kernel reports the end of an entry only if a listener existed when the
	// entry was created.
	listener, err := conntrack.Listen(m.Zone, conntrack.Changes)
	if err != nil {
		return err
	}
	defer listener.Close()
	m.listener.Store(listener)
	m.audit.Subscribe()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() (err error) {
		priority.Ordinary(func() { err = listener.Run(ctx, m.dispatch) })
		return err
	})
	if m.audit != nil {
		g.Go(func() error {
			m.audit.Run(ctx)
			return nil
		})
	}
	g.Go(func() error {
		reconcile.Every(ctx, readTimeoutsEvery, func(ctx context.Context) {
			m.readTimeouts(ctx)
			for _, p := range m.replicators {
				p.refetchIfRoom() // fetches the entries that a full conntrack table has rejected
			}
		})
		return nil
	})
	g.Go(func() error {
		priority.Ordinary(func() { reconcile.Every(ctx, time.Second, func(context.Context) { m.reviewDisputes(time.Now()) }) })
		return nil
	})
	g.Go(func() error {
		// After a failover, the kernel recreates missing entries from the pods' packets ("pickups"). confirmPickups keeps those
		// from expiring early.
		priority.Ordinary(func() { m.confirmPickups(ctx) })
		return nil
	})
	g.Go(func() error { return m.server.Run(ctx, m.ListenAddr) })
	for _, p := range m.replicators {
		g.Go(func() error { return p.run(ctx) })
	}
	return g.Wait()
}

// dispatch passes a batch of kernel events to the audit log, and to each VIP's publisher, which sends them to the standbys. It
// never waits for a standby.
func (m *Mirror) dispatch(batch []conntrack.Event) {
	m.changes.Add(uint64(len(batch)))
	m.audit.QueueEvents(batch)
	for i := range batch {
		ev := &batch[i]
		if ev.Kind == conntrack.New {
			continue // only the audit needs these, and only it subscribes to them
		}
		if ev.Kind == conntrack.Lost {
			m.overruns.Add(1)
			for _, p := range m.replicators {
				p.publisher.markLost()
			}
			continue
		}
		if p := m.replicatorOf(&ev.Entry); p != nil {
			if c, ok := p.scope.Change(ev); ok { // c is the event in the form that is replicated
				p.publisher.add(c, ev.ByThisProcess)
				// Report the connection if its destination has accepted it: the entry has just become established, or was reset
				// right after the SYN-ACK.
				if (c.Opened || ev.ResetAfterSYNACK()) && !ev.ByOtherProcess {
					m.OnAnswered(p.scope.VIP, c.Flow)
				}
				// If other software has deleted an entry on a standby, which has no feed, the entry must be fetched again.
				if ev.Kind == conntrack.Destroyed && ev.ByOtherProcess && p.publisher.feed.Load() == nil {
					p.noteDeletion(c.Flow)
				}
			}
		}
	}
	now := boottime.Now()
	for _, p := range m.replicators {
		p.publisher.publish(now)
	}
}

// replicatorOf returns the replicator of an entry's VIP, or nil. The entry may have a cloud's private address or an address of a
// block. Both map to their VIP.
func (m *Mirror) replicatorOf(e *conntrack.Entry) *replicator {
	return m.byVIP[m.Blocks.VIP(m.anchors.VIP(e.VIP()))]
}

// address returns the address of a member's stream server.
func (m *Mirror) address(name string) (netip.AddrPort, error) {
	for _, member := range m.Members() {
		if member.Name == name && !member.Self {
			return netip.AddrPortFrom(member.Addr.Addr(), m.ListenAddr.Port()), nil
		}
	}
	return netip.AddrPort{}, fmt.Errorf("the address of gateway %s is not known yet", name)
}

// maxHandOverLag is how far a standby may lag at the start of a handover. The VIP's packets are queued while it catches up.
const maxHandOverLag = flows.ReadEvery + 100*time.Millisecond

// WhyNotReady returns why a standby cannot take over a VIP's connections, or "" if it can.
func (m *Mirror) WhyNotReady(addr netip.Addr, standby string) string {
	if f := m.byVIP[addr].publisher.feed.Load(); f != nil {
		for _, s := range f.Stats().Standbys {
			switch {
			case s.Name != standby:
			case !s.Complete, s.Gap == flows.ClosingGap:
				return "is catching up with the connections"
			case s.Lag > maxHandOverLag:
				return fmt.Sprintf("lags by %v", s.Lag.Round(time.Millisecond))
			default:
				return ""
			}
		}
	}
	return "is not connected for conntrack replication"
}

// Finish waits until a standby has every connection of the VIP. Call it once no packet can create a new connection.
func (m *Mirror) Finish(ctx context.Context, addr netip.Addr, standby string) error {
	feed := m.byVIP[addr].publisher.feed.Load()
	if feed == nil {
		return fmt.Errorf("the connections of %s are not replicated to %s", addr, standby)
	}
	if err := m.flush(ctx); err != nil {
		return err
	}
	return feed.Await(ctx, standby)
}

// Hurry makes this standby write the VIP's latest connections to its kernel now, because it may soon take over. It never blocks.
func (m *Mirror) Hurry(addr netip.Addr) {
	if follower := m.byVIP[addr].reader.Load(); follower != nil {
		follower.Hurry()
	}
}

// flush returns once every event that the kernel has sent so far is dispatched.
func (m *Mirror) flush(ctx context.Context) (err error) {
	listener := m.listener.Load()
	if listener == nil {
		return errors.New("not subscribed to conntrack events yet")
	}
	priority.NotRealTime(func() { err = listener.Flush(ctx) })
	return err
}

// Describe adds the state of replication to the VIPs of a status.
func (m *Mirror) Describe(vips []status.VIP) {
	for i := range vips {
		if p := m.byVIP[vips[i].Addr]; p != nil {
			r := p.replication()
			r.Overruns = m.overruns.Load()
			vips[i].Replication = &r
		}
	}
}

// Problems returns a problem for each VIP whose connections do not reach this gateway's kernel.
func (m *Mirror) Problems() []cluster.Problem {
	var problems []cluster.Problem
	for _, p := range m.replicators {
		if text := p.problem(); text != "" {
			problems = append(problems, cluster.ReplicationFails.On(cluster.KindVIP.Named(p.scope.VIP.String()),
				text+"; if this gateway takes over the VIP, connections on which the partner sends first will be lost"))
		}
	}
	return problems
}

// StandbyFaults keeps a handover from choosing this standby while its kernel rejects replicated entries. It returns a Problem for
// each such VIP, whose Harm ranks this gateway lower in the election. Repeat hides these Problems from the status, because the
// method Problems already tells the user.
func (m *Mirror) StandbyFaults() (problems []cluster.Problem) {
	for _, p := range m.replicators {
		p.mu.Lock()
		rejectsEntries := p.rejectsEntries()
		p.mu.Unlock()
		if rejectsEntries && p.publisher.feed.Load() == nil {
			problems = append(problems, cluster.Problem{Repeat: true, Harm: cluster.Conntrack.Of(p.scope.VIP)})
		}
	}
	return problems
}

// Changes returns a number that grows after replication has written conntrack entries, and after a replicated entry has ended.
func (m *Mirror) Changes() uint64 { return m.changes.Load() }

// SetKeys replaces the gossip keys.
func (m *Mirror) SetKeys(keys [][]byte) error { return m.credentials.Set(keys) }

// Recorder returns the audit recorder, or nil if nothing is recorded.
func (m *Mirror) Recorder() *recorder.Recorder { return m.audit }

// End stops replicating the connections of deleted pods, routes and callbacks (inbound ports of a VIP). When it returns, no write
// of those connections to the kernel is in progress, and none will follow.
//
// The argument now maps each address to its current pod. before and plan are the previous plan and the new one.
func (m *Mirror) End(deletedPods []netip.Addr, now cluster.Owners, before, plan cluster.Plan) {
	m.tombstones.update(deletedPods, now, before, plan)
	m.reviewDisputes(time.Now()) // the new plan may allow a connection that was refused
}

// Resync resynchronizes the connections of every VIP by a full copy of the holder's entries. Call it after deleting entries
// that a holder may still have, because the holder would not send them again.
func (m *Mirror) Resync() {
	for _, p := range m.replicators {
		p.resync()
	}
}
