package arp

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/gateway/holder"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/task"
	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/announce"
	"github.com/sallyport/sallyport/vip/layer2"
)

// LocalAnnouncer does the layer 2 work for this host's VIPs. It adds their addresses, announces them, and announces them again if
// another host uses them. The Announcers of this package and of package routed both embed it.
type LocalAnnouncer struct {
	env       holder.Env
	announcer *announce.Announcer
	conflicts *conflicts
	claimed   chan vip.VIP // newly added VIPs that wait for a conflict probe
	listeners []task.Task  // for conflicts, one for each VIP
}

// NewLocalAnnouncer returns a LocalAnnouncer. r is told just before an address is removed, so that it can forward the packets
// that still arrive to the next holder.
func NewLocalAnnouncer(env holder.Env, r announce.Relay) *LocalAnnouncer {
	s := &LocalAnnouncer{env: env, announcer: announce.New(env.Host, env.Fence, env.Log), claimed: make(chan vip.VIP, len(env.VIPs))}
	s.announcer.SetRelay(r)
	s.conflicts = &conflicts{
		host: env.Host, vips: env.VIPs, heldSince: env.Election.HeldSince, now: boottime.Now, defend: s.announcer.Defend, log: env.Log,
		seen: map[string]layer2.Conflict{}, counts: map[netip.Addr]uint64{}, defences: map[netip.Addr]*vip.Defence{},
	}
	for _, v := range env.VIPs {
		moved := reconcile.NewSignal()
		// OnMove calls back when a VIP's interface on this host changes. The conflict listener must then be reopened there.
		env.OnMove(func() {
			moved.Kick()
		})
		s.listeners = append(s.listeners, task.Task{Name: "conflicts", Priority: priority.Urgent, Run: task.Infallible(func(ctx context.Context) {
			s.conflicts.listen(ctx, func() vip.VIP { return env.Current(v) }, moved)
		})})
	}
	return s
}

// Run watches for changes of the interfaces' MACs and for address conflicts until the context ends.
func (s *LocalAnnouncer) Run(ctx context.Context) error {
	defer s.announcer.Close()
	return task.RunTasks(ctx, append(s.listeners,
		task.Task{Name: "announcements", Priority: priority.Urgent, Run: s.announcer.FollowMACChanges},
		task.Task{Name: "probes", Priority: priority.Urgent, Run: task.Infallible(s.probeClaimed)},
	))
}

// probeClaimed checks for each newly added VIP whether another host also answers for it.
func (s *LocalAnnouncer) probeClaimed(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case v := <-s.claimed:
			go s.conflicts.probe(ctx, v)
		}
	}
}

// Claim calls AddAndAnnounce, and then lets the VIP's packets take the BPF fast path, which bypasses the fence (the nftables
// rules that drop a VIP's packets without a lease).
func (s *LocalAnnouncer) Claim(v vip.VIP) error {
	if err := s.AddAndAnnounce(v); err != nil {
		return err
	}
	return s.env.Fence.AllowBypass(v.Addrs(), true)
}

// AddAndAnnounce adds the VIP's addresses and announces them.
func (s *LocalAnnouncer) AddAndAnnounce(v vip.VIP) error {
	if err := s.announcer.Claim(v); err != nil {
		return err
	}
	select {
	case s.claimed <- v:
	default: // the queue is full: skip this probe
	}
	return nil
}

// Release implements holder.Announcer.
func (s *LocalAnnouncer) Release(v vip.VIP) error {
	return errors.Join(s.env.Fence.AllowBypass(v.Addrs(), false), s.announcer.Release(v))
}

// Describe implements holder.Announcer.
func (s *LocalAnnouncer) Describe(status *status.Status) {
	conflicts := s.conflicts.problems()
	for _, v := range s.env.VIPs {
		out := status.VIP(v.Addr) // a method of the parameter: the VIP's entry in the status
		out.DuplicateOwners = s.conflicts.count(v.Addr)
		for _, p := range conflicts {
			if slices.ContainsFunc(v.Addrs(), func(a netip.Addr) bool { return p.Object == vipObject(a) }) {
				out.Conflict = p.Message
			}
		}
	}
	status.Problems = append(status.Problems, conflicts...)
}
