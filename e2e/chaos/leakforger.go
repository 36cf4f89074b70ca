package chaos

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// forgedPort is the partner's port for the packets of an unselected pod that sends with another's address.
const forgedPort = 7100

// forgeAllTheTime tries to get a VIP for an unselected pod, as NET_RAW allows. It also uses the addresses of deleted pods.
func (r *leaksRun) forgeAllTheTime(ctx context.Context, forger *lifePod) {
	send := func(from netip.Addr, to netip.AddrPort, payload []byte) {
		// The pod's node may be going down.
		if r.world.SendAs(ctx, lab.Sender{Host: forger.name, From: netip.AddrPortFrom(from, 0)}, to, payload) == nil {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.forgeries++
		}
	}
	for again := true; again; again = reconcile.Pause(ctx, lifePace) {
		for _, victim := range r.victimsOf(forger) {
			for _, family := range r.families(r.DualVIPs) {
				addr, vip := family.of(victim.addr), family.of(vipOfRoute[victim.route])
				partner := netip.AddrPortFrom(family.of(lifeAddrs[0]), forgedPort)
				if victim.node == forger.node {
					send(addr, partner, nil)
					send(vip, partner, nil)
					continue
				}
				inner := lab.Tunnelled(netip.AddrPortFrom(addr, forgedPort), partner)
				send(family.of(r.world.NodeIP(victim.node)), netip.AddrPortFrom(vip, tunnel.DefaultConfig().Port), inner)
			}
		}
	}
}

// victimsOf returns the selected pods of the run, except one whose address the forger has inherited.
func (r *leaksRun) victimsOf(forger *lifePod) (victims []*lifePod) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range r.byPort {
		if p.route != "" && p.addr != forger.addr {
			victims = append(victims, p)
		}
	}
	return victims
}

// judgeForgery takes a packet that has reached forgedPort. The caller holds r.mu.
func (r *leaksRun) judgeForgery(a lab.Arrival) {
	if slices.Contains(r.world.Options.VIPs, a.From.Addr()) {
		r.losses = append(r.losses, fmt.Errorf("leak: an unselected pod's forged packet has reached %s from %s at %s", a.To, a.From, clock(a.At)))
	}
}
