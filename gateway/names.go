package gateway

import (
	"context"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/names/endpoint"
	"github.com/sallyport/sallyport/vip"
)

// tendNames resolves the partner names of a VIP while this replica holds it, and copies them from the holder otherwise.
// It ignores the VIPs of other gateway groups.
func (r *Replica) tendNames(ctx context.Context, addr netip.Addr) {
	i := slices.IndexFunc(r.cfg.VIPs, func(v vip.VIP) bool { return v.Addr == addr })
	if i < 0 {
		return
	}
	at := netip.AddrPortFrom(r.cfg.VIPs[i].Inside(), r.cfg.SNAT.NamesPort)
	from := r.nodeEnd(at.Addr().Is6())
	r.tended.Store(addr, true)
	defer r.tended.Delete(addr)
	for ctx.Err() == nil {
		holds := func() bool { return r.owner.State(addr).Role == election.Holder }
		changed, held := r.owner.Changed(), holds()
		turn, end := context.WithCancel(ctx)
		go func() {
			for holds() == held && turn.Err() == nil {
				select {
				case <-changed:
					changed = r.owner.Changed()
				case <-turn.Done():
				}
			}
			end()
		}()
		if held {
			r.names.Ask(turn, addr, r.cfg.Resolver)
		} else if from.IsValid() {
			holder := endpoint.NewClient(endpoint.Gateway, from, at)
			r.names.Follow(turn, addr, holder)
			holder.Close()
		}
		<-turn.Done()
		end()
	}
}

// nodeEnd returns this node's address of a family, as other nodes know it.
func (r *Replica) nodeEnd(v6 bool) netip.Addr {
	snap, _ := r.view.Snapshot()
	return snap.End(r.cfg.NodeName, r.cfg.NodeIP, v6)
}
