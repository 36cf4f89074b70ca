package cloud

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/gateway/cloud/mover"
	"github.com/sallyport/sallyport/gateway/holder"
	"github.com/sallyport/sallyport/gateway/routed"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/task"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
)

// Announcer implements holder.Announcer for cloud VIPs. It first has routed.Announcer put a VIP on the host. It then runs the
// VIP's "mover", a program that calls the cloud's API to reassign the address to this host.
//
// The cloud takes a while to do that, and meanwhile still expects the VIP on another gateway. So the gateways relay its packets:
//   - Inbound, a gateway passes the packets that it receives to the holder.
//   - Outbound, the holder sends copies of its packets to the other gateways, which send them out too.
//
// A VIP is "settled" once the cloud reliably delivers it to its holder. The outbound relay then stops.
type Announcer struct {
	env    holder.Env
	routed *routed.Announcer
	movers mover.Set
	loop   *reconcile.Loop

	mu     sync.Mutex
	states map[netip.Addr]*state
}

// state is this gateway's state of one cloud VIP.
type state struct {
	claimed  bool   // the VIP's address is on this host
	settled  bool   // the outbound relay is off in the kernel
	received uint64 // the count of packets relayed to this gateway, at the last syncMovers
	failure  string // the error that was logged last
}

// New returns an Announcer for env.VIPs. r must be configured with those VIPs too.
func New(env holder.Env, r *routed.Announcer, cfg mover.Config) *Announcer {
	a := &Announcer{env: env, routed: r, states: map[netip.Addr]*state{}}
	a.loop = reconcile.New("delivery", env.Log, func(context.Context) error {
		a.loop.Resync = time.Minute
		if a.syncMovers() { // true if this gateway holds a VIP
			a.loop.Resync = relayCheckEvery
		}
		return nil
	})
	a.loop.Debounce = 0
	cfg.Changed = func(netip.Addr) {
		a.loop.Kick()
		r.Wake() // makes the routed Announcer sync now
	}
	cfg.HandOver = func(ctx context.Context, addr netip.Addr) error {
		_, err := env.Election.HandOver(ctx, addr, "") // "": to any successor
		return err
	}
	a.movers = mover.NewSet(cfg, env.VIPs, env.Log)
	for _, v := range env.VIPs {
		a.states[v.Addr] = &state{}
	}
	// As a standby, take part in the outbound relay only once the mover has checked the VIP on this host. Before that, the cloud
	// may map this host's private address to another public address, and partners would see that one.
	r.SendCopiesIf(func(addr netip.Addr) bool { return a.movers[addr] != nil && a.movers[addr].WhyIneligible() == "" })
	return a
}

// Stuck returns an error while the loop that follows the movers is stuck.
func (a *Announcer) Stuck() error { return a.loop.Stuck() }

// Start implements holder.Announcer.
func (a *Announcer) Start(context.Context) error { return nil }

// Run implements holder.Announcer.
func (a *Announcer) Run(ctx context.Context) error {
	if len(a.movers) == 0 {
		return nil
	}
	return task.RunTasks(ctx, []task.Task{
		{Name: "movers", Priority: priority.Urgent, Run: a.movers.Run},
		{Name: "delivery", Priority: priority.Ordinary, Run: a.loop.Run},
		{
			Name: "holders", Priority: priority.Urgent,
			Run: task.Infallible(func(ctx context.Context) { a.loop.KickOn(ctx, a.env.Election.Changed) }),
		},
	})
}

// relayCheckEvery is how often a holder checks whether other gateways have relayed packets to it. Such packets show that the
// cloud delivers the VIP elsewhere. If the address has been moved away, the holder's outgoing packets are lost until it notices.
const relayCheckEvery = 100 * time.Millisecond

// syncMovers tells each mover whether this gateway holds its VIP, and whether more packets have been relayed here. It then turns
// each outbound relay on or off, as the mover reports. It returns true if this gateway holds a VIP.
func (a *Announcer) syncMovers() (holds bool) {
	counts, _ := a.routed.Counts() // of relayed packets; on an error, the routed Announcer reports it
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, v := range a.env.VIPs {
		s, m := a.states[v.Addr], a.movers[v.Addr]
		var term uint64
		if e := a.env.Election.State(v.Addr); e.Role == election.Holder {
			term, holds = e.Term+1, true // +1, because 0 means "not held" to the mover
		}
		m.Hold(term)
		if c, counted := counts[v.Addr]; counted {
			if c.Received > s.received && term != 0 {
				m.Relayed()
			}
			s.received = c.Received
		}
		failure := ""
		if err := a.settle(v, s.claimed && m.Settled()); err != nil {
			if failure = err.Error(); failure != s.failure {
				a.env.Log.Error("cannot change the outbound relay, will retry", "vip", v.Addr, "error", err)
			}
		}
		s.failure = failure
	}
	return holds
}

// settle turns the VIP's outbound relay off if settled is true, and on otherwise. The caller holds mu.
func (a *Announcer) settle(v vip.VIP, settled bool) error {
	s := a.states[v.Addr]
	if s.settled == settled {
		return nil
	}
	err := a.routed.Settle(v, settled)
	if err == nil {
		s.settled = settled
	}
	return err
}

// Unfit implements holder.Announcer. It returns why this gateway cannot hold the VIP, or "". If both the host and the mover have
// a reason, it returns the host's, which would also be why the mover's check fails.
func (a *Announcer) Unfit(v vip.VIP) string {
	return cmp.Or(a.routed.Unfit(v), a.movers[v.Addr].WhyIneligible())
}

// Claim implements holder.Announcer. The VIP is unsettled at first.
func (a *Announcer) Claim(v vip.VIP) error {
	err := a.routed.AddAndAnnounce(v)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.states[v.Addr].claimed = err == nil
	a.loop.Kick()
	return err
}

// Release implements holder.Announcer.
func (a *Announcer) Release(v vip.VIP) error {
	err := a.routed.Release(v)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.states[v.Addr].claimed = false
	return errors.Join(err, a.settle(v, false))
}

// Relay implements holder.Announcer.
func (a *Announcer) Relay(ctx context.Context, v vip.VIP) (done func(), err error) {
	return a.routed.Relay(ctx, v)
}

// Drain implements holder.Announcer. It delays the shutdown, and so a node's drain, until the cloud has moved the addresses
// away. It does not wait if no other gateway holds a VIP, because nobody would then move them.
func (a *Announcer) Drain(ctx context.Context) {
	a.syncMovers()
	if slices.ContainsFunc(a.env.VIPs, func(v vip.VIP) bool {
		s := a.env.Election.State(v.Addr)
		return s.Holder != "" && s.Role != election.Holder
	}) {
		a.movers.AwaitDrained(ctx)
	}
}

// Describe implements holder.Announcer.
func (a *Announcer) Describe(s *status.Status) { a.movers.Describe(s.VIPs) }

// Problems returns the problems of the movers.
func (a *Announcer) Problems() []cluster.Problem { return a.movers.Problems() }
