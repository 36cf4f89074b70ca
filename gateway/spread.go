package gateway

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host/boottime"
)

// spread hands VIPs over, one at a time, until the used ones are evenly spread. It returns when stop ends, but first
// finishes a handover that has begun: an interrupted one loses the packets that wait.
func (r *Replica) spread(ctx, stop context.Context) {
	if r.spreadTurn == 0 {
		<-stop.Done()
		return
	}
	tick := time.NewTicker(r.spreadTurn / 4)
	defer tick.Stop()
	var pools [][]string
	var since time.Duration
	for {
		select {
		case <-stop.Done():
			return
		case <-tick.C:
		}
		if now := r.pools(); !slices.EqualFunc(now, pools, slices.Equal) {
			pools, since = now, boottime.Now()
		}
		move, ok := r.firstPossible(r.electorate.spread(pools, since))
		if !ok || stop.Err() != nil {
			continue
		}
		r.log.Info("moving a VIP to spread the VIPs evenly", "vip", move.VIP, "to", move.To)
		if _, err := r.HandOver(ctx, r.electorate.vips[move.VIP].Addr, move.To); err != nil {
			r.log.Warn("cannot spread the VIPs, will try again later", "vip", move.VIP, "to", move.To, "error", err)
			r.electorate.spreadFailed()
		}
	}
}

// firstPossible returns the first move whose heir is eligible and has the VIP's connections. It passes over gateways of
// earlier releases, which would drop a pool's traffic and never give a VIP back.
func (r *Replica) firstPossible(moves []election.Move) (election.Move, bool) {
	offered, began := map[string]bool{}, r.electorate.now()
	for _, m := range moves {
		if !offered[m.VIP] {
			offered[m.VIP] = true
			r.electorate.offer(r.electorate.vips[m.VIP].Addr)
		}
	}
	if len(moves) > 0 {
		roundTrip := election.Profiles[r.cfg.Timing].Spread
		time.Sleep(max(offerEvery, min(roundTrip, r.spreadTurn/4)))
	}
	for _, m := range moves {
		addr := r.electorate.vips[m.VIP].Addr
		if slices.Contains(r.electorate.accepted(addr, began), m.To) && r.mirror.WhyNotReady(addr, m.To) == "" && !r.mirror.WithoutPools(addr, m.To) {
			return m, true
		}
	}
	return election.Move{}, false
}

// pools returns the routes' VIPs, as election.Layout needs them.
func (r *Replica) pools() (pools [][]string) {
	plan, _ := r.planAndView()
	for _, vips := range plan.Pools() {
		pool := make([]string, len(vips))
		for i, v := range vips {
			pool[i] = v.String()
		}
		pools = append(pools, pool)
	}
	return pools
}

// layout returns where the VIPs are now.
func (r *Replica) layout() election.Layout {
	l := election.Layout{Holders: map[string]string{}, Pools: r.pools()}
	for _, s := range r.electorate.states() {
		l.Holders[s.VIP] = s.Holder
	}
	return l
}

// withPools returns the gateways without those of earlier releases, if the VIP is in a pool.
func (r *Replica) withPools(addr netip.Addr, gateways []string) []string {
	plan, _ := r.planAndView()
	if !slices.ContainsFunc(plan.Routes, func(route cluster.PlannedRoute) bool { return route.Pooled() && slices.Contains(route.VIPs, addr) }) {
		return gateways
	}
	return slices.DeleteFunc(slices.Clone(gateways), func(name string) bool { return r.mirror.WithoutPools(addr, name) })
}

// chooseHeir returns the best of the gateways that could take a VIP. It counts the VIPs that are on their way to an
// heir, so that a gateway that stops divides its VIPs among the others.
func (r *Replica) chooseHeir(addr netip.Addr, candidates []string) string {
	h := &r.handovers
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.heirs, addr.String())
	layout := r.layout()
	maps.Copy(layout.Holders, h.heirs)
	h.heirs[addr.String()] = layout.Best(addr.String(), candidates)
	return h.heirs[addr.String()]
}

// wouldSpread reports whether spreading would take a VIP from the gateway.
func (r *Replica) wouldSpread(holder string, voters []string) bool {
	return r.spreadTurn > 0 && len(r.layout().Moves(holder, voters)) > 0
}

func (e *electorate) spread(pools [][]string, since time.Duration) []election.Move {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.machine.Spread(e.now(), pools, since)
}

func (e *electorate) spreadFailed() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.machine.SpreadFailed(e.now())
}
