package chaos

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// stray is a selected pod's traffic that has reached the partner from another source than the pod's VIP.
type stray struct {
	pod      *lifePod
	protocol string
	from, to netip.Addr
}

type strayPackets struct {
	count       int
	first, last lab.Arrival
}

func familyOf(addr netip.Addr) ipVersion { return map[bool]ipVersion{false: 4, true: 6}[addr.Is6()] }

// isGraced reports whether the routes get the address only with addedHost.
func (r *leaksRun) isGraced(to netip.Addr) bool {
	return !r.Everything && to == familyOf(to).of(lifeAddrs[2])
}

// arrived takes each packet of the partner's capture.
func (r *leaksRun) arrived(a lab.Arrival) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if a.To.Port() == forgedPort {
		r.judgeForgery(a)
		return
	}
	p, from, to := r.byPort[a.To.Port()], a.From.Addr(), a.To.Addr()
	if p == nil || (!p.deleted.IsZero() && a.At.After(p.deleted)) { // the address's next pod resets the old connections
		return
	}
	r.packets++
	if p.route == "" || from == familyOf(to).of(vipOfRoute[p.route]) {
		return
	}
	if r.isGraced(to) && (r.added.IsZero() || a.At.Sub(r.added) < addedGrace+r.witness.Within(r.added, a.At)) {
		r.older[a.From] = true
		return
	}
	if a.Reset && r.older[a.From] { // the node itself answers the partner's retransmission on an ended connection
		r.olderResets++
		return
	}
	key := stray{p, a.Protocol, from, to}
	if r.strays[key] == nil {
		r.strays[key] = &strayPackets{first: a}
	}
	r.strays[key].count++
	r.strays[key].last = a
}

// graceEnds returns the zero Time while the routes lack addedHost.
func (r *leaksRun) graceEnds() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.added.IsZero() {
		return r.added
	}
	return r.added.Add(addedGrace + r.witness.Within(r.added, time.Now()))
}

// restartGrace is for the start of an agent, which gives the older connections their full time again.
func (r *leaksRun) restartGrace() {
	if time.Now().Before(r.graceEnds()) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.added = time.Now()
	}
}

// lose records an error of a pod, if there is one.
func (r *leaksRun) lose(err error) {
	if err != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.losses = append(r.losses, err)
	}
}

// judge returns the leaks and the losses so far as a violation, or nil.
func (r *leaksRun) judge() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	var errs []error
	for _, s := range slices.SortedFunc(maps.Keys(r.strays), func(a, b stray) int { return r.strays[a].first.At.Compare(r.strays[b].first.At) }) {
		seen := r.strays[s]
		errs = append(errs, fmt.Errorf("leak: %d %s packets of %s (%s, route %s) have reached %s from %s, between %s and %s",
			seen.count, s.protocol, s.pod.name, s.pod.addr, s.pod.route, seen.first.To, seen.first.From, clock(seen.first.At), clock(seen.last.At)))
	}
	if err := firstOf(append(errs, r.losses...)); err != nil {
		return violated("%v", err)
	}
	return nil
}

// isDirect reports whether the partner has seen a call from the IP of the pod's node, and from nothing else.
func (r *leaksRun) isDirect(p *lifePod, c *call) bool {
	return slices.Equal(c.state().sources, []netip.Addr{familyOf(c.dialled).of(r.world.NodeIP(p.node))})
}

// answered returns an error unless the API shows the pod's address, and each line that can work has had an answer since the
// time. A selected pod's second family needs VIPs, and a route to everything only blocks that family.
func (r *leaksRun) answered(p *lifePod, since time.Time) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !p.listed {
		return fmt.Errorf("%s has not started", p.name)
	}
	for _, l := range r.linesOf(p, r.families((r.DualVIPs && !r.Everything) || (r.DualPods && p.route == ""))) {
		if c := p.answers[l]; c == nil || c.began.Before(since) || (p.route == "" && !r.isDirect(p, c)) {
			return fmt.Errorf("%s has no new answer", l)
		}
	}
	return nil
}

// noneAsked returns an error while a call that began before the time has neither its answer, nor counts as lost.
func (r *leaksRun) noneAsked(before time.Time) error {
	for key := range r.asked.Range {
		if c := key.(*call); c.began.Before(before) {
			return fmt.Errorf("%s hangs", c)
		}
	}
	return nil
}
