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

// This file decides when a partner counts as failing: it should answer a route, and leaves its new TCP connections unanswered.
// Watch feeds it from conntrack events, once in each period (evaluateEvery).
//
// Say a route lists 203.0.113.0/24. That CIDR is a "destination", and 203.0.113.9:443 is a "target" in it. A target is "known"
// once it has answered any gateway. A connection to an unused address of the CIDR proves nothing, so only attempts to known
// targets count, and to those that the route itself promises (see promised.go).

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
	latest      netip.AddrPort       // the target of the last attempt, also while failing is set
	guessed     map[uint16]time.Time // see countsGuess
}

// recordKnown records an answer, and forgets the oldest target if there are too many.
func (h *history) recordKnown(to netip.AddrPort, at time.Time) {
	if h.known[to] = at; len(h.known) > maxTargets {
		byAge := func(a, b netip.AddrPort) int { return h.known[a].Compare(h.known[b]) }
		delete(h.known, slices.MinFunc(slices.Collect(maps.Keys(h.known)), byAge))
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

// entryOf returns the narrowest entry of the route's spec.destinations that matches the target, or nil.
func (l *ledger) entryOf(t target) (best *cluster.Destination) {
	route := l.routes[t.route]
	if route == nil || !slices.Contains(route.EgressIPs(), t.source) {
		return nil
	}
	for i := range route.Destinations {
		d := &route.Destinations[i]
		matches := d.CIDR.Contains(t.to.Addr()) && d.Matches(t.to.Addr(), cluster.TCP, t.to.Port())
		if matches && (best == nil || d.CIDR.Bits() > best.CIDR.Bits()) {
			best = d
		}
	}
	return best
}

func destinationOf(t target, entry *cluster.Destination) destination {
	return destination{
		route: t.route, source: t.source, name: cmp.Or(entry.Host, entry.CIDR.String()), ports: fmt.Sprint(entry.Ports),
	}
}

// historyOf returns the history of the target's destination, which it creates if need be. It returns nil if the route no longer
// matches the target.
func (l *ledger) historyOf(t target) *history {
	entry := l.entryOf(t)
	if entry == nil {
		return nil
	}
	d := destinationOf(t, entry)
	if l.histories[d] == nil {
		l.histories[d] = &history{known: map[netip.AddrPort]time.Time{}}
	}
	return l.histories[d]
}

// lists reports whether the route of d still has that destination for the target. A hostname counts whatever its addresses are.
func (l *ledger) lists(d destination, to netip.AddrPort) bool {
	t := target{d.route, d.source, to}
	if entry := l.entryOf(t); entry != nil {
		return destinationOf(t, entry) == d
	}
	route := l.routes[d.route]
	return route != nil && slices.Contains(route.EgressIPs(), d.source) && slices.Contains(route.Hosts, d.name)
}

// recordKnown records that the target has answered this or another gateway. It returns the history of the target's destination,
// or nil if the route no longer matches the target.
func (l *ledger) recordKnown(t target, at time.Time) *history {
	h := l.historyOf(t)
	if h != nil {
		h.recordKnown(t.to, at)
	}
	return h
}

// recordAnswer records that the target has answered a new connection of this holder.
func (l *ledger) recordAnswer(t target, now time.Time) {
	if h := l.recordKnown(t, now); h != nil {
		h.answered = now
		h.resetAttempts()
	}
}

// recordAttempts records n new connections to the target, unless nothing says that it should answer. Call it after recordAnswer
// for the same period.
func (l *ledger) recordAttempts(t target, n int, now time.Time) {
	at, known := l.known[target{route: t.route, to: t.to}]
	entry := l.entryOf(t)
	if entry == nil || (!known && !namesOneHost(entry)) {
		return
	}
	h := l.historyOf(t)
	if known && h.known[t.to].IsZero() { // it has answered under another egress IP or destination of the route
		h.recordKnown(t.to, at)
	}
	if h.answered.Equal(now) || (!known && !h.promises(entry, t.to.Port(), now)) {
		return
	}
	if h.attempts == 0 {
		h.first = now
	}
	h.attempts += n
	h.last = now
	h.latest = t.to
	if !h.failing {
		h.lastTried = t.to
	}
}

// suspects returns the target of the last attempt of each destination that has not answered since.
func (l *ledger) suspects() (targets []target) {
	for d, h := range l.histories {
		if h.attempts > 0 {
			targets = append(targets, target{d.route, d.source, h.latest})
		}
	}
	return targets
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
		maps.DeleteFunc(h.guessed, func(_ uint16, at time.Time) bool { return now.Sub(at) > idleAfter })
		if len(h.known)+len(h.guessed)+h.attempts == 0 {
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
		// Start over if the target now belongs to another destination, or is no longer tried. A deleted route keeps its
		// histories, because Helm may create it again.
		isEdited := l.routes[d.route] != nil && !l.lists(d, h.lastTried)
		if isEdited || now.Sub(h.last) > idleAfter {
			h.resetAttempts()
		}
	}
}

// adopt copies another gateway's results, so that a standby reports the same failures as the holder. advertised is that gateway's
// list of failing partners, and holds reports whether it holds an egress IP. For those IPs, the list replaces this gateway's own
// results.
func (l *ledger) adopt(holds func(source netip.Addr) bool, advertised []news.Failing, now time.Time) {
	for d, h := range l.histories {
		if holds(d.source) && l.routes[d.route] != nil {
			h.answered = time.Time{}
			h.resetAttempts()
		}
	}
	for _, f := range advertised {
		if !holds(f.Source) {
			continue
		}
		h := l.historyOf(target{f.Route, f.Source, f.To})
		if h == nil {
			continue
		}
		if f.Answered != 0 {
			h.recordKnown(f.To, time.Unix(f.Answered, 0))
		}
		h.resume(f.To, now)
	}
}

// resume continues a failure that another gateway or an earlier run has found. at is when it was last seen.
func (h *history) resume(to netip.AddrPort, at time.Time) {
	h.failing = true
	h.attempts = 1
	h.first = at
	h.last = at
	h.lastTried = to
}

// failure is the verdict on a failing destination.
type failure struct {
	news.Failing
	route, destination string
}

func (f failure) problem() cluster.Problem {
	partner := f.To.String()
	if _, err := netip.ParsePrefix(f.destination); err != nil { // a hostname
		partner += " (" + f.destination + ")"
	}
	message := fmt.Sprintf("%s answers no new connection: the partner is down, or does not allow %s", partner, f.Source)
	if f.Answered != 0 {
		message = fmt.Sprintf("%s has answered no new connection since %s: the partner is down, or no longer allows %s",
			partner, time.Unix(f.Answered, 0).UTC().Format(time.RFC3339), f.Source)
	}
	return cluster.PartnerStoppedAnswering.On(cluster.KindRoute.Named(f.route), message)
}

// lastAnswers returns when each route's partners last answered this holder.
func (l *ledger) lastAnswers() map[uint16]time.Time {
	last := map[uint16]time.Time{}
	for d, h := range l.histories {
		if h.answered.After(last[d.route]) {
			last[d.route] = h.answered
		}
	}
	return last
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
		if !h.failing || l.routes[d.route] == nil {
			continue
		}
		f := news.Failing{Route: d.route, Source: d.source, To: h.lastTried}
		if at, known := h.known[h.lastTried]; known {
			f.Answered = at.Unix()
		}
		failures = append(failures, failure{Failing: f, route: l.routes[d.route].Name, destination: d.name})
	}
	maps.DeleteFunc(answered, func(route uint16, _ bool) bool { return awaitingReply[route] })
	slices.SortFunc(failures, func(a, b failure) int {
		return cmp.Or(cmp.Compare(a.route, b.route), a.Source.Compare(b.Source), a.To.Compare(b.To))
	})
	return failures, answered
}
