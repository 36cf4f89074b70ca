package arp

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/gateway/holder"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// By mistake, a VIP may be the address of another host, called the occupant. The holder therefore sends an ARP or NDP probe
// first. While an occupant replies, the VIP is "withheld": the holder neither adds nor announces it. The holder keeps the
// lease, so the election and readiness are the same as for any VIP.
//
// A VIP that a route uses, and that some gateway has announced before, fails over without a probe. A "spare" VIP is one that no
// route and no connection uses. It is always probed, because no traffic waits for it.
//
// A probe comes from 0.0.0.0 or ::, as in duplicate address detection. An "ordinary" request asks the same from this host's own
// address.

// How long a probe waits for a reply. The wait is shorter for a VIP that a route uses, because it delays that route's traffic.
const spareProbeWait, routeProbeWait = time.Second, 300 * time.Millisecond

// connectionCheckEvery is how often to check whether a VIP without a route has connections left. Each check is a conntrack dump.
const connectionCheckEvery = 30 * time.Second

// duplicateDetector decides which of the held VIPs are withheld. Package holder still adds and removes all addresses.
type duplicateDetector struct {
	env         holder.Env
	connections connections
	watching    sync.WaitGroup

	mu        priority.Mutex
	routeVIPs []netip.Addr // the VIPs that routes use; set before this gateway holds any VIP
	held      map[netip.Addr]*probeState
}

// probeState is the probing state of one VIP, from when this gateway becomes its holder until it releases the VIP.
type probeState struct {
	probeResult
	recheck   reconcile.Signal
	stopWatch context.CancelFunc
}

// probeResult is the result of checking whether a held VIP may be announced.
type probeResult struct {
	announce        bool   // the address may be added and announced
	hasConnections  bool   // the VIP has connections in conntrack, and so was not probed
	occupant        string // describes the occupant, once it has answered twice
	occupantReplied bool   // the occupant has answered the last probe
	answersOrdinary bool   // the occupant has answered an ordinary request, and not only probes
	routerReplied   bool   // a router has replied too; if it falls silent with the occupant, this host may be at fault
	err             error  // why the last probe could not be made
}

// claim starts to watch a held VIP if it is new, and reports whether its address may be added and announced now.
func (s *duplicateDetector) claim(v vip.VIP) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.held[v.Addr]
	if t == nil {
		ctx, stopWatch := context.WithCancel(context.Background())
		t = &probeState{recheck: reconcile.NewSignal(), stopWatch: stopWatch}
		// A VIP that a route uses, and that was announced before, need not wait for a probe.
		t.announce = slices.Contains(s.routeVIPs, v.Addr) && s.env.Election.State(v.Addr).Reach != election.Unannounced
		s.held[v.Addr] = t
		first := t.probeResult
		s.watching.Go(func() { s.watch(ctx, v, t, first) })
	}
	return t.announce
}

func (s *duplicateDetector) release(v vip.VIP) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.held[v.Addr]; t != nil {
		t.stopWatch()
		delete(s.held, v.Addr)
	}
}

// setRouteVIPs records the VIPs that routes use, and has a held VIP checked again if it has gained its first route or lost
// its last. Inbound connections, FQDN destinations and proxies need no list of their own, because each belongs to a route.
func (s *duplicateDetector) setRouteVIPs(routeVIPs []netip.Addr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for addr, t := range s.held {
		if slices.Contains(routeVIPs, addr) != slices.Contains(s.routeVIPs, addr) {
			t.recheck.Kick()
		}
	}
	s.routeVIPs = routeVIPs
}

// claimedByOther is called when another host uses a VIP in ARP or NDP. The caller normally reports a conflict, and defends the
// VIP by announcing it again. If withheld is true, it reports nothing. If spare is true, it does not defend.
func (s *duplicateDetector) claimedByOther(v vip.VIP) (spare, withheld bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.held[v.Addr]
	// If a route uses the VIP and it is not withheld, this is a real conflict.
	if slices.Contains(s.routeVIPs, v.Addr) && (t == nil || t.announce) {
		return false, false
	}
	// If the VIP is withheld or not held here, this host does not use the address.
	if t == nil || !t.announce {
		return true, true
	}
	// The VIP is announced, but has no route. Check it again, and defend it only for the sake of its connections.
	t.recheck.Kick()
	return !t.hasConnections, false
}

func (s *duplicateDetector) hasRoute(v vip.VIP) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Contains(s.routeVIPs, v.Addr)
}

// watch checks the VIP until it is released. last is the result to start from. An announced VIP is probed again only when kick
// asks for it, and not periodically (RFC 5227, section 2.1).
func (s *duplicateDetector) watch(ctx context.Context, v vip.VIP, t *probeState, last probeResult) {
	var occupancy vip.Occupancy
	for {
		var due <-chan time.Time
		// A withheld VIP cannot have got connections, so the conntrack dump of connections.exist is skipped for it.
		wasWithheld := last != probeResult{} && !last.announce
		switch {
		case last.announce && s.hasRoute(v):
			last = probeResult{announce: true}
		case !wasWithheld && s.connections.exist(v):
			last = probeResult{announce: true, hasConnections: true}
			due = time.After(connectionCheckEvery)
		default:
			var next time.Duration
			if last, next = s.probe(ctx, s.env.Current(v), &occupancy, last); next > 0 {
				due = time.After(next)
			}
		}
		if last.announce {
			occupancy = vip.Occupancy{}
		}
		if ctx.Err() == nil {
			s.publish(v, t, last)
		}
		select {
		case <-ctx.Done():
			return
		case <-t.recheck:
		case <-due:
		}
	}
}

// probe probes for an occupant. It returns the new result, and the time until the next probe, or 0 if none is needed.
func (s *duplicateDetector) probe(ctx context.Context, v vip.VIP, occupancy *vip.Occupancy, last probeResult) (probeResult, time.Duration) {
	// Except lists the hosts whose answers are ignored. The other gateways cannot answer for a VIP whose lease they lack, so an
	// answer with one of their MACs comes from a switch's cache or from proxy ARP.
	//
	// An occupant is confirmed once it has answered twice. From then on it gets ordinary requests. A probe could do harm: if the
	// occupant is rebooting and probes for its own address, it would take our probe for a conflict.
	options := layer2.ProbeOptions{Wait: spareProbeWait, Ordinary: occupancy.Confirmed(), Except: s.env.Election.OtherGateways()}
	usedByRoute := s.hasRoute(v)
	// Some hosts ignore unicast requests, so only a route's VIP needs a confirmation: withholding a spare one costs nothing. An
	// announced VIP needs none either: a cache has learnt this host's MAC by now, so another MAC is that of a host.
	options.Confirm = usedByRoute && !last.announce
	var routers []netip.Addr
	if usedByRoute { // a router's proxy ARP must not stop a route
		routers, _ = s.env.Host.Routers() // after an error, a router's answer counts as an occupant's
		routers = append(routers, v.Gateway)
		options.Wait, options.Except = routeProbeWait, slices.Concat(options.Except, routers)
	}
	found, answered, err := s.env.Host.ProbeWith(ctx, v, options)
	answersOrdinary := options.Ordinary && (answered || last.answersOrdinary)
	// If the occupant has never answered an ordinary request, ask again with a probe.
	if err == nil && options.Ordinary && !answersOrdinary { // with arp_ignore=2, a host in another subnet answers only probes
		options.Ordinary = false
		found, answered, err = s.env.Host.ProbeWith(ctx, v, options)
	}
	// A confirmed occupant's silence normally frees a route's VIP at once. But if the probe has failed, or a router that used to
	// answer is silent too, this host may be unable to receive. The VIP then stays withheld.
	isConfirmedAndSilent := usedByRoute && !answered && occupancy.Confirmed()
	mayBeDeaf := func() bool { return err != nil || (last.routerReplied && !s.hearsRouter(ctx, v, routers)) }
	if isConfirmedAndSilent && mayBeDeaf() {
		return last, vip.RecheckEvery
	}
	if usedByRoute && !answered {
		return probeResult{announce: true}, 0
	}
	if err != nil {
		last.err = err
		return last, vip.ProbeAfter
	}
	next := occupancy.Probed(boottime.Now(), answered) // 0: the address is free
	result := probeResult{announce: next == 0, occupantReplied: answered, answersOrdinary: answersOrdinary}
	result.routerReplied = occupancy.Confirmed() && (last.routerReplied || s.hearsRouter(ctx, v, routers))
	if occupancy.Confirmed() {
		result.occupant = last.occupant
		if answered {
			result.occupant = fmt.Sprintf("the host with MAC %s on %s", found.MAC, found.Interface)
		}
		if answered && found.Addr != v.Addr {
			result.occupant += fmt.Sprintf(" (at via=%s)", found.Addr)
		}
	}
	return result, next
}

// hearsRouter reports whether one of the routers answers on the VIP's interface.
func (s *duplicateDetector) hearsRouter(ctx context.Context, v vip.VIP, routers []netip.Addr) bool {
	return slices.ContainsFunc(routers, func(router netip.Addr) bool {
		if router.BitLen() != v.Addr.BitLen() {
			return false
		}
		_, answered, _ := s.env.Host.ProbeWith(ctx, vip.VIP{Addr: router, Interface: v.Interface}, layer2.ProbeOptions{
			Wait: routeProbeWait, Ordinary: true,
		})
		return answered
	})
}

// publish stores a result. If the decision to announce has changed, it asks package holder to claim the VIP again, which calls
// claim.
func (s *duplicateDetector) publish(v vip.VIP, t *probeState, result probeResult) {
	s.mu.Lock()
	before := t.probeResult
	t.probeResult = result
	s.mu.Unlock()
	if result.announce != before.announce {
		s.env.Reclaim(v.Addr)
	}
	if result.occupant != "" && before.occupant == "" {
		s.env.Log.Warn("another host has a VIP's address, so the VIP is not announced", "vip", v.Addr, "host", result.occupant)
	}
}

// describe adds to the status why each withheld VIP is not announced.
func (s *duplicateDetector) describe(status *status.Status) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range s.env.VIPs {
		object := vipObject(v.Addr)
		switch t := s.held[v.Addr]; {
		case t == nil || t.announce:
		case slices.Contains(s.routeVIPs, v.Addr) && t.occupant == "":
			status.VIP(v.Addr).WhyNotAssigned = "it is probing for another host with the address " + v.Addr.String()
		case slices.Contains(s.routeVIPs, v.Addr):
			p := cluster.AddressConflict.On(object,
				t.occupant+" has the address, so it is not announced: "+
					"give its routes another VIP, or remove the address from that host and from the ARP cache of a switch that answers for it")
			status.Problems, status.VIP(v.Addr).Conflict = append(status.Problems, p), p.Message
		case t.err != nil:
			p := cluster.SpareVIPUnprobed.On(object,
				"is not announced until a route uses it, because the probe for another host fails: "+t.err.Error())
			status.Notes = append(status.Notes, p)
		case t.occupant == "":
		case t.occupantReplied:
			p := cluster.SpareVIPOccupied.On(object, fmt.Sprintf(
				"%s has the address, so it is not announced: remove it from the list of VIPs (gateway.vips or --vip)", t.occupant))
			status.Problems = append(status.Problems, p)
		default:
			p := cluster.SpareVIPOccupied.On(object, fmt.Sprintf(
				"%s no longer answers, and may be rebooting: the VIP is announced after %.0f minutes of silence, or when a route uses it",
				t.occupant, vip.VacantAfter.Minutes()))
			status.Notes = append(status.Notes, p)
		}
	}
}
