package holder

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// "Spreading" rebalances the VIPs, so that the gateways carry similar shares of them. The election computes the moves
// (election.Layout), and this file carries them out as handovers. It also chooses the next holder (the successor) for other
// handovers.

// spread hands VIPs over, one at a time, until the VIPs that routes use are evenly spread. When stop ends, spread finishes the
// current handover and returns. Only ctx can interrupt a handover. The packets that are queued for the successor are then lost.
func (o *Owner) spread(ctx, stop context.Context) {
	// The gateways take turns, so that only one VIP moves at a time. spreadSlot is the length of one turn, or 0 if spreading is off.
	if o.spreadSlot == 0 {
		<-stop.Done()
		return
	}
	var pools [][]string    // for each route, the VIPs that should be on different gateways
	var since time.Duration // when pools last changed
	reconcile.Every(stop, o.spreadSlot/4, func(context.Context) {
		if currentPools := o.pools(); !slices.EqualFunc(currentPools, pools, slices.Equal) {
			pools, since = currentPools, boottime.Now()
		}
		move, ok := o.firstPossible(o.electionLoop.spread(pools, o.zones(o.roster()), since))
		if !ok || stop.Err() != nil {
			return
		}
		o.log.Info("moving a VIP to spread the VIPs evenly", "vip", move.VIP, "to", move.To)
		if _, err := o.HandOver(ctx, o.electionLoop.vips[move.VIP].Addr, move.To); err != nil {
			o.log.Warn("cannot spread the VIPs, will try again later", "vip", move.VIP, "to", move.To, "error", err)
			o.electionLoop.spreadFailed()
		}
	})
}

// firstPossible returns the first move whose successor (Move.To) is eligible and healthy, and has the VIP's conntrack entries. To
// find that out, it sends an "offer" of each VIP, and waits for the answers. An offer asks the other gateways whether they would
// take the VIP.
func (o *Owner) firstPossible(moves []election.Move) (election.Move, bool) {
	offered, offeredAt := map[string]bool{}, o.electionLoop.now()
	for _, m := range moves {
		if !offered[m.VIP] {
			offered[m.VIP] = true
			o.electionLoop.offer(o.electionLoop.vips[m.VIP].Addr)
		}
	}
	if len(moves) > 0 {
		roundTrip := o.cfg.Timing.Spread // an upper bound of a round trip; despite its name, unrelated to spreading
		// Wait for a round trip. Wait at most a quarter of the turn, but at least the usual time between two offers.
		time.Sleep(max(offerEvery, min(roundTrip, o.spreadSlot/4)))
	}
	for _, m := range moves {
		addr := o.electionLoop.vips[m.VIP].Addr
		if o.electionLoop.acceptsMove(m, offeredAt) && o.cfg.Mirror.WhyNotReady(addr, m.To) == "" { // Mirror is the replication
			return m, true
		}
	}
	return election.Move{}, false
}

// pools returns the groups of VIPs that should be on different gateways. A group (a pool) is the VIPs of one route in one
// address family.
func (o *Owner) pools() (pools [][]string) {
	plan, _ := o.cfg.View()
	for _, vips := range plan.Pools() {
		pool := make([]string, len(vips))
		for i, v := range vips {
			pool[i] = v.String()
		}
		pools = append(pools, pool)
	}
	return pools
}

// zones returns where the VIPs would best be held. It has each VIP's topology zone and preferred gateways (the options zone= and
// prefer= of --vip), and the zone of each gateway's node. gateways lists the gateways with their nodes.
func (o *Owner) zones(gateways roster) election.Zones {
	z := election.Zones{VIPs: map[string]string{}, Members: map[string]string{}, Preferred: map[string][]string{}}
	for name, v := range o.electionLoop.vips {
		z.Preferred[name] = gateways.preferred(v).names()
		if v.Zone != "" {
			z.VIPs[name] = v.Zone
		}
	}
	if len(z.VIPs) > 0 {
		_, view := o.cfg.View()
		for _, m := range o.cfg.Gossip.Members() {
			z.Members[m.Name] = view.ZoneOf(m.Addr.Addr())
		}
	}
	return z
}

// layout returns where the VIPs are now, with the constraints on moving them. Selection says which gateways may hold each VIP.
func (o *Owner) layout() election.Layout {
	gateways := o.roster()
	l := election.Layout{Holders: map[string]string{}, Pools: o.pools(), Zones: o.zones(gateways), Selection: o.selection(gateways)}
	for _, s := range o.electionLoop.states() {
		l.Holders[s.VIP] = s.Holder
	}
	return l
}

// chooseSuccessor returns the candidate that leaves the VIPs most evenly spread. It counts the handovers in progress as done.
// Otherwise a gateway that shuts down could give all its VIPs to the same successor.
func (o *Owner) chooseSuccessor(addr netip.Addr, candidates []string) string {
	h := &o.handovers
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.successors, addr.String())
	layout := o.layout()
	maps.Copy(layout.Holders, h.successors)
	h.successors[addr.String()] = layout.Best(addr.String(), candidates)
	return h.successors[addr.String()]
}

// wouldSpread reports whether spreading would move a VIP from the gateway named holder to one of the voters.
func (o *Owner) wouldSpread(holder string, voters []string) bool {
	return o.spreadSlot > 0 && len(o.layout().Moves(holder, voters)) > 0
}

// spread returns the moves that this gateway may begin now, the best first. since is when the pools last changed.
func (e *electionLoop) spread(pools [][]string, zones election.Zones, since time.Duration) []election.Move {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.machine.Spread(e.now(), pools, zones, since)
}

// acceptsMove reports whether the move's successor is healthy, and has accepted an offer that was made at or after since. A
// gateway is not healthy while it has a fault, or is recovering from one.
func (e *electionLoop) acceptsMove(move election.Move, since time.Duration) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.machine.SuccessorIsHealthy(move, since)
}

func (e *electionLoop) spreadFailed() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.machine.SpreadFailed(e.now())
}
