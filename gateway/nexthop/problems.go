package nexthop

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/uplink"
	"github.com/sallyport/sallyport/vip"
)

// A gateway probes its next hops by ARP and NDP requests. This file turns missing or wrong answers into problems. A "path" is one
// next hop of one VIP, and a tick is one round of requests (vip.ProbeTick).

// Problems returns a Problem for each next hop that does not reply to this gateway's ARP or NDP requests as it should.
func (w *Watch) Problems() []cluster.Problem { return slices.Clone(*w.problems.Load()) }

// Notes returns a note for each next hop that does not answer, and yet carries traffic.
func (w *Watch) Notes() []cluster.Problem { return slices.Clone(*w.notes.Load()) }

func (w *Watch) publish(problems []cluster.Problem) {
	if before := w.problems.Swap(&problems); !slices.Equal(*before, problems) {
		w.cfg.Changed()
	}
}

// secondFaultAfterTicks is how long a VIP must have had a problem before the fault cluster.SecondNextHop is reported. That fault
// says that two of the VIP's next hops have failed.
//
// The delay speeds up a handover. The election waits after a fault before it hands the VIP over, and each new fault restarts that
// wait. One cut cable may silence two routers a moment apart, and the second must not restart it.
const secondFaultAfterTicks = int(5 * time.Second / vip.ProbeTick)

// evaluatePaths turns the state of each path into a problem or a note. It also stores the paths that carry no traffic, from
// which Watch.Outages finds the affected routes.
func (w *Watch) evaluatePaths() (problems, notes []cluster.Problem) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var failures []failure
	// The VIPs for which the loop has found a failed path so far, and for how many ticks in a row each has had one.
	problemTicks := map[netip.Addr]int{}
	for _, p := range w.paths {
		// The verdict also depends on whether this gateway holds the VIP (Leased).
		verdict := w.nextHopProbers[p.link].Verdict(p.Request, w.cfg.Leased(p.vip))
		message := p.explain(verdict, w.replyMACs[neighbour{p.link, p.Hop}])
		if message == "" {
			continue
		}
		object := cluster.KindVIP.Named(p.vip.String())
		if w.provenByTraffic(p) {
			notes = append(notes, cluster.NextHopFilters.On(object,
				fmt.Sprintf("the next hop %s on %s leaves ARP or NDP requests unanswered, "+
					"but the VIP's connections get replies: check for a filter or a rate limit", p.Hop, p.iface)))
			continue
		}
		// If the next hop is a partner on the link, and the VIP has routers too, its silence is no fault of this gateway.
		if p.reportOnly {
			problems = append(problems, cluster.NeighbourSilent.On(object, message))
			continue
		}
		kind := cluster.NextHopSilent
		if verdict == vip.Refused {
			kind = cluster.SwitchPortRefusesVIP
		}
		problem := kind.On(object, message).Harming(p.vip)
		// NextHopSilent declares the fault SecondNextHop too. Only a VIP's further failed paths keep it, and only after the delay.
		ticks, isFurtherPath := problemTicks[p.vip]
		if !isFurtherPath || ticks <= secondFaultAfterTicks {
			problem.Harm.Fault &^= cluster.SecondNextHop
		}
		problemTicks[p.vip] = w.problemTicks[p.vip] + 1
		problems = append(problems, problem)
		if w.isDown(p, verdict) {
			failures = append(failures, failure{p, problem, w.blockWorks(p)})
		}
	}
	w.failures.Store(&failures)
	w.problemTicks = problemTicks
	return problems, notes
}

// Undecided reports whether it is too early to judge the VIP's next hops. That is so in two cases:
//   - The next hops have not been looked up yet.
//   - A next hop that must answer has not done so yet, and has missed too few requests to count as silent.
func (w *Watch) Undecided(addr netip.Addr) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	isUndecided := func(p path) bool { return p.vip == addr && w.nextHopProbers[p.link].Undecided(p.Hop) }
	return !w.searched || slices.ContainsFunc(w.paths, isUndecided)
}

// explain returns what is wrong with the path, or "". The next hop's last ARP reply came from replyMAC.
func (p path) explain(verdict vip.Verdict, replyMAC string) string {
	if verdict == vip.Answering {
		if p.staticEntryMAC == "" || replyMAC == "" || replyMAC == p.staticEntryMAC {
			return ""
		}
		return fmt.Sprintf("the next hop %s on %s answers from the MAC %s, but this host has a static neighbour entry with %s: correct or delete that entry",
			p.Hop, p.iface, replyMAC, p.staticEntryMAC)
	}
	protocol := "ARP requests"
	if p.family == inet.IPv6 {
		protocol = "neighbour solicitations"
	}
	if verdict == vip.Refused {
		return fmt.Sprintf("the next hop %s on %s answers this host, but did not answer %s from %s: allow that address on this gateway's switch port (port security, ARP inspection)",
			p.Hop, p.iface, protocol, p.From)
	}
	return fmt.Sprintf("the next hop %s on %s does not answer %s: check that it is up, and the VLAN and STP state of this gateway's switch port", p.Hop, p.iface, protocol)
}

// Routers returns the routers that a VIP's traffic to partners depends on. It leaves out those of the other address family.
//
// p.From is the source of a path's requests. It is the VIP, or zero for the host's own address. It can also be the VIP's via=
// address, to which nodes tunnel. Such a path leads to the nodes and not to partners, so it is left out too.
func (w *Watch) Routers(addr netip.Addr) (routers []uplink.Hop) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.paths {
		mustAnswerVIP := p.vip == addr && p.mustAnswer && p.family.Has(addr)
		if mustAnswerVIP && (p.From == addr || !p.From.IsValid()) {
			routers = append(routers, uplink.Hop{Index: p.index, Router: p.Hop})
		}
	}
	return routers
}

// Router is a next hop, with an address of this host on its link.
type Router struct {
	uplink.Hop
	Own netip.Addr
}

// RoutersWithOwnAddr returns the routers to which this host can send requests both from the VIP and from an address of its own.
// A routed VIP, one that the network delivers by a route, has none.
func (w *Watch) RoutersWithOwnAddr(addr netip.Addr) (routers []Router) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.paths {
		mustAnswerVIP := p.vip == addr && p.mustAnswer && p.From == addr
		if own := cmp.Or(p.ownAddr, p.ownAddr6); mustAnswerVIP && own.IsValid() {
			routers = append(routers, Router{p.hop(), own})
		}
	}
	return routers
}
