package gateway

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/names/endpoint"
	"github.com/sallyport/sallyport/vip"
)

// standInAfter is how long a VIP must lack a holder before the holder of another VIP resolves its names. A failover is
// shorter.
const standInAfter = 3 * time.Second

// nameDuty is what this replica does about the names of one VIP.
type nameDuty struct {
	resolver netip.Addr // the VIP whose holder resolves the names; zero: none of this gateway group
	held     bool       // this replica is that holder
}

// tendNames resolves the partner names of a VIP while that is this replica's duty, and copies them from the responsible
// holder otherwise.
func (r *Replica) tendNames(ctx context.Context, addr netip.Addr) {
	defer r.tended.Delete(addr)
	var vacant time.Time // since when the VIP has had no holder
	duty := func() nameDuty {
		if r.isHeld(addr) {
			vacant = time.Time{}
		} else if vacant.IsZero() {
			vacant = time.Now()
		}
		return r.nameDuty(addr, !vacant.IsZero() && time.Since(vacant) > standInAfter)
	}
	for ctx.Err() == nil {
		changed, now := r.owner.Changed(), duty()
		r.tended.Store(addr, now.resolver)
		turn, end := context.WithCancel(ctx)
		var work sync.WaitGroup
		work.Go(func() { r.doNameDuty(turn, addr, now) })
		for ctx.Err() == nil && duty() == now {
			var recheck <-chan time.Time
			if !vacant.IsZero() { // for standInAfter, and for edits of the pool
				recheck = time.After(time.Second)
			}
			select {
			case <-changed:
				changed = r.owner.Changed()
			case <-recheck:
			case <-ctx.Done():
			}
		}
		end()
		work.Wait()
	}
}

func (r *Replica) nameDuty(addr netip.Addr, longVacant bool) nameDuty {
	_, known := r.vipAt(addr)
	if longVacant || !known {
		others := r.names.StandIns(addr)
		if i := slices.IndexFunc(others, r.isHeld); i >= 0 {
			addr = others[i]
		} else if !known {
			return nameDuty{}
		}
	}
	return nameDuty{resolver: addr, held: r.owner.State(addr).Role == election.Holder}
}

func (r *Replica) doNameDuty(ctx context.Context, addr netip.Addr, duty nameDuty) {
	if duty.held {
		r.names.Ask(ctx, addr, r.cfg.Resolver)
		return
	}
	resolver, known := r.vipAt(duty.resolver)
	from := r.nodeEnd(resolver.Inside().Is6())
	if !known || !from.IsValid() {
		return
	}
	holder := endpoint.NewClient(endpoint.Gateway, from, netip.AddrPortFrom(resolver.Inside(), r.cfg.SNAT.NamesPort))
	defer holder.Close()
	if duty.resolver != addr {
		holder.For(addr)
	}
	r.names.Follow(ctx, addr, holder)
}

// vipAt returns the VIP with the address, if this gateway group has it.
func (r *Replica) vipAt(addr netip.Addr) (v vip.VIP, known bool) {
	i := slices.IndexFunc(r.cfg.VIPs, func(v vip.VIP) bool { return v.Addr == addr })
	if i < 0 {
		return v, false
	}
	return r.cfg.VIPs[i], true
}

// isHeld reports whether a gateway of this group holds the VIP.
func (r *Replica) isHeld(addr netip.Addr) bool {
	_, known := r.vipAt(addr)
	return known && r.owner.State(addr).Holder != ""
}

// nodeEnd returns this node's address of a family, as other nodes know it.
func (r *Replica) nodeEnd(v6 bool) netip.Addr {
	snap, _ := r.view.Snapshot()
	return snap.End(r.cfg.NodeName, r.cfg.NodeIP, v6)
}
