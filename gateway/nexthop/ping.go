package nexthop

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
)

// PingProblems reports the IPv4 next hops that reply to a ping from this host's own address, but not from a VIP that it holds.
// A router does that if its ARP entry for the VIP is frozen at another MAC, as EVPN does after too many moves. Such a router
// still answers the VIP's ARP requests, so only a ping shows the fault.
//
// IPv6 needs no ping: a router sends its answer to a neighbour solicitation to the MAC in its entry, so with a frozen entry the
// regular solicitations go unanswered too. PingProblems takes up to two seconds.
func (w *Watch) PingProblems(ctx context.Context) []cluster.Problem {
	w.mu.Lock()
	// A path is one next hop (Hop) of one VIP. From is the VIP's address on that link, and ownAddr is this host's own address
	// there.
	needsNoPing := func(p path) bool { return p.family == inet.IPv6 || !p.ownAddr.IsValid() || !w.holds(p.From) }
	paths := slices.DeleteFunc(slices.Clone(w.paths), needsNoPing)
	w.mu.Unlock()
	problems := make([]cluster.Problem, len(paths))
	var pinging sync.WaitGroup
	for i, p := range paths {
		pinging.Go(func() {
			if replied, err := w.cfg.Host.Ping(ctx, p.index, p.From, p.Hop); replied || err != nil {
				return
			}
			// If the VIP's lease has ended meanwhile, its ping was bound to fail.
			if replied, _ := w.cfg.Host.Ping(ctx, p.index, p.ownAddr, p.Hop); replied && w.cfg.Leased(p.From) {
				problems[i] = cluster.NextHopIgnoresVIP.On(cluster.KindVIP.Named(p.vip.String()), fmt.Sprintf(
					"the next hop %s on %s replies to a ping from %s, but not from %s: "+
						"allow %[4]s on this gateway's switch port and in the router's filters, "+
						"or clear a static or frozen ARP entry for it on the router (EVPN duplicate detection)",
					p.Hop, p.iface, p.ownAddr, p.From))
			}
		})
	}
	pinging.Wait()
	return slices.DeleteFunc(problems, func(p cluster.Problem) bool { return p.Message == "" })
}
