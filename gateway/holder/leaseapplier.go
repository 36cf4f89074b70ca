package holder

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
)

// fenceOpener controls the fence: the nftables rules that drop a VIP's packets and ARP on a host without its lease. RenewUntil
// opens the fence for addresses, which lets their packets pass, at most until an instant of CLOCK_BOOTTIME.
type fenceOpener interface {
	RenewUntil(addrs []netip.Addr, until time.Duration) error
	Close(addrs []netip.Addr) error
}

// claimer puts a VIP on this host's interfaces and announces it.
type claimer interface {
	Claim(v vip.VIP) error
	Release(v vip.VIP) error
}

// leaseApplier applies leases to the kernel: it opens the fence, adds the VIP's address and announces it.
//
// The election's goroutine renews the fence in the same step as the lease. If another goroutine did that and hung, the
// VIP would be silent here while the lease kept it from all other gateways. Addresses are added and removed in the
// background, in one goroutine per VIP.
type leaseApplier struct {
	fence   fenceOpener
	claimer claimer
	now     func() time.Duration // CLOCK_BOOTTIME
	log     *slog.Logger
	// giveUp is called when the VIP cannot be held here, with the reason and how long to leave the VIP to other
	// gateways. It may be nil.
	giveUp func(v vip.VIP, why string, pause time.Duration)

	mu     priority.Mutex
	states map[string]*vipState // by VIP
	wake   reconcile.Signal
	jobs   sync.WaitGroup

	// fenceMu is held while the fence is opened or closed, so that a release in progress cannot close what a new lease
	// has opened.
	fenceMu sync.Mutex
}

func newLeaseApplier(f fenceOpener, c claimer, now func() time.Duration, log *slog.Logger) *leaseApplier {
	return &leaseApplier{fence: f, claimer: c, now: now, log: log, states: map[string]*vipState{}, wake: reconcile.NewSignal()}
}

// lease sets until when the VIP may be held. 0 ends the lease: when that call returns, the fence is closed and the other
// gateways may be told that the VIP is free. If the kernel hangs, this call and the election hang too, and so the lease runs
// out.
func (k *leaseApplier) lease(v vip.VIP, until time.Duration) {
	k.fenceMu.Lock()
	defer k.fenceMu.Unlock()
	k.mu.Lock()
	p := k.states[v.Addr.String()]
	if p == nil {
		p = &vipState{vip: v}
		k.states[v.Addr.String()] = p
	}
	now := k.now()
	defer k.kickUnlessSettled(p, now)
	p.leaseEnd = until
	p.leaseLength = max(0, until-now)
	if until == 0 {
		p.fenceOpenUntil = 0
	}
	k.mu.Unlock()
	if until == 0 {
		k.close(v)
		return
	}
	if until <= now {
		return
	}
	k.open(p, until)
}

// open opens the fence for the VIP until its lease ends.
func (k *leaseApplier) open(p *vipState, until time.Duration) {
	err := k.fence.RenewUntil(p.vip.Addrs(), until)
	k.mu.Lock()
	newError := p.noteRenewal(k.now(), until, err)
	k.mu.Unlock()
	if newError {
		k.log.Error("cannot renew the fence: the VIP will stop answering on this gateway", "vip", p.vip.Addr, "error", err)
	}
}

// close silences the VIP. If the kernel refuses, the fence still closes when the lease ends.
func (k *leaseApplier) close(v vip.VIP) {
	if err := k.fence.Close(v.Addrs()); err != nil {
		k.log.Error("cannot close the fence: it closes when the lease expires", "vip", v.Addr, "error", err)
	}
}

// run applies leases until the context ends, and then releases the held VIPs.
func (k *leaseApplier) run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			k.mu.Lock()
			for _, p := range k.states {
				p.leaseEnd = 0
			}
			k.mu.Unlock()
			for k.reconcile() {
				<-k.wake // claim and release each kick the loop when they end
			}
			k.jobs.Wait()
			return nil
		case <-k.wake:
			k.reconcile()
		}
	}
}

// reconcile starts to add or remove the VIPs' addresses as their leases require. It gives up a VIP if renewing its fence fails,
// or if a change of its address hangs. It reports whether an address is being added or removed.
func (k *leaseApplier) reconcile() (busy bool) {
	var giveUps []func()
	k.mu.Lock()
	now := k.now()
	for _, name := range slices.Sorted(maps.Keys(k.states)) {
		p := k.states[name]
		if why, pause := p.mustGiveUp(now); pause > 0 && k.giveUp != nil {
			giveUps = append(giveUps, func() { k.giveUp(p.vip, why, pause) })
		}
		switch {
		case p.busy:
		case p.wantsClaim(now):
			p.beginAddrChange(now)
			k.jobs.Go(func() { k.claim(p) })
		case p.leaseEnd <= now && p.claimed:
			alreadyWithdrawn := p.withdrawn
			p.beginAddrChange(now)
			k.jobs.Go(func() { k.release(p, alreadyWithdrawn) })
		}
		busy = busy || p.busy
	}
	k.mu.Unlock()
	for _, call := range giveUps {
		call()
	}
	return busy
}

// noteProgress restarts the timeouts of the claims and releases in progress, because another one has ended. The claimer changes
// one VIP at a time, so waiting for other VIPs does not count as a hang. The caller holds mu.
func (k *leaseApplier) noteProgress() {
	for _, p := range k.states {
		p.busySince = k.now()
	}
}

// claim adds and announces the VIP, and gives it up if that keeps failing.
func (k *leaseApplier) claim(p *vipState) {
	defer k.wake.Kick()
	err := k.claimer.Claim(p.vip)
	k.mu.Lock()
	newError, recovered, pause := p.noteClaim(k.now(), err)
	if err == nil || p.withheld { // withheld: left out on purpose, as another host may have the address
		k.noteProgress()
	}
	k.mu.Unlock()
	switch {
	case newError:
		k.log.Error("cannot claim the VIP, will retry", "vip", p.vip.Addr, "error", err)
	case recovered:
		k.log.Info("claimed the VIP after a retry", "vip", p.vip.Addr)
	}
	if pause > 0 && k.giveUp != nil {
		k.giveUp(p.vip, err.Error(), pause)
	}
}

// release closes the fence and removes the address of a VIP whose lease has ended, unless a new lease has come in the meantime.
// If alreadyWithdrawn is set, withdraw has removed the address before.
func (k *leaseApplier) release(p *vipState, alreadyWithdrawn bool) {
	defer k.wake.Kick()
	k.fenceMu.Lock()
	k.mu.Lock()
	leased := p.leaseEnd > k.now()
	k.mu.Unlock()
	if !leased {
		k.close(p.vip)
	}
	k.fenceMu.Unlock()
	var err error
	if !leased && !alreadyWithdrawn {
		err = k.claimer.Release(p.vip)
	}
	k.mu.Lock()
	// If a new lease has come, the VIP stays claimed, and is added and announced again.
	p.busy, p.claimed, p.mustReclaim, p.claimError = false, leased, leased, ""
	k.noteProgress()
	k.mu.Unlock()
	if err != nil {
		k.log.Error("cannot release the VIP", "vip", p.vip.Addr, "error", err)
	}
}

// withdraw removes the address of a VIP for a handover, but keeps its lease. The fence stays open, so packets in flight still
// leave. The relay (package vip/relay) queues the packets that arrive meanwhile.
func (k *leaseApplier) withdraw(v vip.VIP) error {
	k.mu.Lock()
	p := k.states[v.Addr.String()]
	if p == nil || p.busy {
		k.mu.Unlock()
		return fmt.Errorf("withdraw %s: it is being claimed or released", v.Addr)
	}
	p.beginAddrChange(k.now())
	p.withdrawn = true
	k.mu.Unlock()
	defer k.wake.Kick()
	err := k.claimer.Release(v)
	k.mu.Lock()
	defer k.mu.Unlock()
	p.busy, p.withdrawn = false, err == nil
	return err
}

// restore undoes withdraw after a failed handover. The loop adds the address again if the lease has not ended.
func (k *leaseApplier) restore(v vip.VIP) {
	k.mu.Lock()
	if p := k.states[v.Addr.String()]; p != nil {
		p.mustReclaim = true
	}
	k.mu.Unlock()
	k.wake.Kick()
}

// kickUnlessSettled wakes the loop, except after a routine renewal, which needs no further work.
func (k *leaseApplier) kickUnlessSettled(p *vipState, now time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !p.settled(now) {
		k.wake.Kick()
	}
}

// failures returns the reason for each VIP that is leased but not in place.
func (k *leaseApplier) failures() map[string]string {
	k.mu.Lock()
	defer k.mu.Unlock()
	failed := map[string]string{}
	for name, p := range k.states {
		if why := p.failureReason(k.now()); why != "" {
			failed[name] = why
		}
	}
	return failed
}
