package partners

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/gateway/news"
)

// This file decides when a partner counts as failing: it has answered a route before, and now leaves its new TCP connections
// unanswered. Watch feeds it from conntrack events, once in each period (evaluateEvery).
//
// Say a route lists 203.0.113.0/24. That CIDR is a "destination", and 203.0.113.9:443 is a "target" in it. A target is "known"
// once it has answered any gateway. Only attempts to known targets count, so a connection to an unused address of the CIDR proves
// nothing.

const (
	// A destination is failing after minAttempts new connections without a reply, if the first and the last are at least
	// failsAfter apart.
	minAttempts = 3
	failsAfter  = 30 * time.Second
	// doubtAfter is how long an attempt may go unanswered before the status stops showing its route as answered.
	doubtAfter = 10 * time.Second
	// idleAfter is how long a destination still counts as answered, or as failing, while no new connection goes to it.
	idleAfter = 10 * time.Minute
	// A destination remembers the maxTargets addresses and ports that answered most recently, each for knownFor.
	maxTargets = 16
	knownFor   = 24 * time.Hour
)

// target is what a route's connection goes to, and the egress IP that it comes from.
type target struct {
	route  uint16
	source netip.Addr
	to     netip.AddrPort
}

// destination is an entry of a route's spec.destinations, seen from one egress IP.
type destination struct {
	route  uint16
	source netip.Addr
	name   string // the entry's cidr or host
	ports  string
}

// history has the recent replies and unanswered connection attempts of one destination.
type history struct {
	known    map[netip.AddrPort]time.Time // when each address and port last answered any gateway
	answered time.Time                    // the last answer that this gateway saw as the holder
	// attempts counts the connection attempts since the last answer. first and last are the times of the first and the last.
	// lastTried is the target of the last one. It stays fixed once failing is set, so that the report keeps naming one target.
	attempts    int
	first, last time.Time
	lastTried   netip.AddrPort
	failing     bool
}

// recordKnown records an answer, and forgets the oldest target if there are too many.
func (h *history) recordKnown(to netip.AddrPort, at time.Time) {
	if h.known[to] = at; len(h.known) > maxTargets {
		delete(h.known, slices.MinFunc(slices.Collect(maps.Keys(h.known)), func(a, b netip.AddrPort) int { return h.known[a].Compare(h.known[b]) }))
	}
}

func (h *history) resetAttempts() { h.attempts, h.failing = 0, false }

// ledger records connection attempts and replies, and decides from them which destinations are failing. It reads no clock.
type ledger struct {
	routes    map[uint16]*cluster.PlannedRoute
	histories map[destination]*history
	// known merges the known maps of all histories by route, so that a target which has answered one egress IP is known for the
	// route's others too. Its keys leave source zero. markFailing rebuilds it.
	known map[target]time.Time
}

// setRoutes takes the current routes.
func (l *ledger) setRoutes(routes []cluster.PlannedRoute) {
	l.routes = make(map[uint16]*cluster.PlannedRoute, len(routes))
	for i := range routes {
		l.routes[routes[i].ID] = &routes[i]
	}
}

// destinationOf returns the narrowest entry of the route's spec.destinations that matches the target.
func (l *ledger) destinationOf(t target) (_ destination, found bool) {
	route := l.routes[t.route]
	if route == nil || !slices.Contains(route.EgressIPs(), t.source) {
		return destination{}, false
	}
	var best *cluster.Destination
	for i := range route.Destinations {
		if d := &route.Destinations[i]; d.CIDR.Contains(t.to.Addr()) && d.Matches(t.to.Addr(), cluster.TCP, t.to.Port()) && (best == nil || d.CIDR.Bits() > best.CIDR.Bits()) {
			best = d
		}
	}
	if best == nil {
		return destination{}, false
	}
	return destination{route: t.route, source: t.source, name: cmp.Or(best.Host, best.CIDR.String()), ports: fmt.Sprint(best.Ports)}, true
}

// recordKnown records that the target has answered this or another gateway. It returns the history of the target's destination,
// or nil if the route no longer matches the target.
func (l *ledger) recordKnown(t target, at time.Time) *history {
	d, found := l.destinationOf(t)
	if !found {
		return nil
	}
	if l.histories[d] == nil {
		l.histories[d] = &history{known: map[netip.AddrPort]time.Time{}}
	}
	l.histories[d].recordKnown(t.to, at)
	return l.histories[d]
}

// recordAnswer records that the target has answered a new connection of this holder.
func (l *ledger) recordAnswer(t target, now time.Time) {
	if h := l.recordKnown(t, now); h != nil {
		h.answered = now
		h.resetAttempts()
	}
}

// recordAttempts records n new connections to the target. It ignores a target that has never answered. Call it after
// recordAnswer for the same period.
func (l *ledger) recordAttempts(t target, n int, now time.Time) {
	at, known := l.known[target{route: t.route, to: t.to}]
	if !known {
		return
	}
	d, _ := l.destinationOf(t)
	h := l.histories[d]
	// If the target has answered only under another egress IP or destination of the route, copy that answer to this history.
	if h == nil || h.known[t.to].IsZero() {
		h = l.recordKnown(t, at)
	}
	// Count nothing if the target could not be recorded, or if the destination has answered in this very period.
	if h == nil || h.known[t.to].IsZero() || h.answered.Equal(now) {
		return
	}
	if h.attempts == 0 {
		h.first = now
	}
	h.attempts += n
	if h.last = now; !h.failing {
		h.lastTried = t.to
	}
}

// markFailing marks the destinations that are failing, and removes old records. Call it before recordAttempts, so that each
// attempt has had time for its reply.
func (l *ledger) markFailing(now time.Time) {
	l.known = make(map[target]time.Time, len(l.known))
	for d, h := range l.histories {
		// Forget old answers, except that of the target which a failure names.
		maps.DeleteFunc(h.known, func(to netip.AddrPort, at time.Time) bool {
			return now.Sub(at) > knownFor && (!h.failing || to != h.lastTried)
		})
		if len(h.known) == 0 || l.routes[d.route] == nil {
			delete(l.histories, d)
		}
		for to, at := range h.known {
			if t := (target{route: d.route, to: to}); at.After(l.known[t]) {
				l.known[t] = at
			}
		}
		if h.attempts == 0 {
			continue
		}
		h.failing = h.failing || (h.attempts >= minAttempts && h.last.Sub(h.first) >= failsAfter)
		// Start over if the target now belongs to another destination, has been forgotten, or is no longer tried.
		if current, _ := l.destinationOf(target{d.route, d.source, h.lastTried}); current != d || h.known[h.lastTried].IsZero() || now.Sub(h.last) > idleAfter {
			h.resetAttempts()
		}
	}
}

// adopt copies another gateway's results, so that a standby reports the same failures as the holder. advertised is that gateway's
// list of failing partners, and holds reports whether it holds an egress IP. For those IPs, the list replaces this gateway's own
// results.
func (l *ledger) adopt(holds func(source netip.Addr) bool, advertised []news.Failing, now time.Time) {
	for d, h := range l.histories {
		if holds(d.source) {
			h.answered = time.Time{}
			h.resetAttempts()
		}
	}
	for _, f := range advertised {
		if !holds(f.Source) {
			continue
		}
		if h := l.recordKnown(target{f.Route, f.Source, f.To}, time.Unix(f.Answered, 0)); h != nil {
			h.attempts, h.first, h.last, h.lastTried, h.failing = 1, now, now, f.To, true
		}
	}
}

// failure is the verdict on a failing destination.
type failure struct {
	news.Failing
	route, destination string
}

func (f failure) problem() cluster.Problem {
	return cluster.PartnerStoppedAnswering.On(cluster.KindRoute.Named(f.route), fmt.Sprintf(
		"%s has answered no new connection since %s: the partner is down, or no longer allows %s",
		f.To, time.Unix(f.Answered, 0).UTC().Format(time.RFC3339), f.Source))
}

// verdicts returns the failures, sorted, and the IDs of the healthy routes: those with an answer within idleAfter, and no
// attempt that has been unanswered for doubtAfter.
func (l *ledger) verdicts(now time.Time) (failures []failure, answered map[uint16]bool) {
	answered = map[uint16]bool{}
	awaitingReply := map[uint16]bool{}
	for d, h := range l.histories {
		if now.Sub(h.answered) <= idleAfter {
			answered[d.route] = true
		}
		if h.attempts > 0 && now.Sub(h.first) >= doubtAfter {
			awaitingReply[d.route] = true
		}
		if !h.failing {
			continue
		}
		f := news.Failing{Route: d.route, Source: d.source, To: h.lastTried, Answered: h.known[h.lastTried].Unix()}
		failures = append(failures, failure{Failing: f, route: l.routes[d.route].Name, destination: d.name})
	}
	maps.DeleteFunc(answered, func(route uint16, _ bool) bool { return awaitingReply[route] })
	slices.SortFunc(failures, func(a, b failure) int {
		return cmp.Or(cmp.Compare(a.route, b.route), a.Source.Compare(b.Source), a.To.Compare(b.To))
	})
	return failures, answered
}
