package vip

import (
	"maps"
	"net/netip"
	"slices"
	"time"
)

// A gateway checks that the next hops (routers) of its VIPs answer ARP or NDP. It asks from the host's own address, and the
// holder also asks from each VIP. That tells a dead router or link (Silent) from a network that drops only the VIP (Refused),
// as a switch with ARP inspection may.

// ProbeTick is the interval of NextHopProber.Tick. A tick sends at most one request, however many VIPs and next hops there are.
const ProbeTick = 250 * time.Millisecond

// RefusalLasts is how long a gateway remembers that a next hop did not answer a VIP. That fault can move the VIP to another
// gateway, and this one can then no longer ask from the VIP. If it forgot the fault at once, it would get the VIP back.
const RefusalLasts = 5 * time.Minute

// A NextHopProber counts in ticks and has no clock. A host that stalls skips ticks, so a stall does not count as missed
// replies.
const (
	steadyTicks  = 4 // between two repetitions of a request, while all is well
	refusalTicks = int(RefusalLasts / ProbeTick)
	// These three keep a VIP from moving when a router fails for all gateways. It would move if a standby looked healthier than
	// the holder, even briefly. So a standby reports Silent earlier: after 4 missed replies in a row, and the holder after 6. A
	// standby also reports it for longer: until recoveryTicks (3 s) after the router's next answer.
	standbyMisses = 4
	holderMisses  = 6
	recoveryTicks = 12
	// A strike is a request from a VIP that goes unanswered while the next hop answers other addresses. After refusalStrikes of
	// them, the verdict is Refused.
	refusalStrikes = 3
	// If answers to the host's own address get lost too, the path loses packets at random. For lossyTicks after that, an
	// unanswered VIP gets no strike.
	lossyTicks = 20
)

// Request is an ARP request or a neighbour solicitation for a next hop.
type Request struct {
	Hop  netip.Addr
	From netip.Addr // an address of a VIP; the zero Addr means the host's own address
}

// Verdict says whether a next hop answers this host.
type Verdict uint8

// The verdicts.
const (
	Answering Verdict = iota // the next hop answers, or nothing is known yet
	Silent                   // the next hop answers no address of this host
	Refused                  // the next hop answers other addresses of this host, but not the VIP
)

// NextHopProber decides which request to send on one interface, and what missing answers mean.
type NextHopProber struct {
	holds        func(netip.Addr) bool
	now          int // the current tick
	hops         []*hop
	pending      *probe          // sent at the last tick, and not answered yet
	refusedUntil map[Request]int // the tick until which each request counts as Refused
}

// hop is the state of one next hop, over all source addresses.
type hop struct {
	addr             netip.Addr
	probes           []*probe // the host's own address first
	mustAnswerHolder bool     // a holder needs an answer, to the host's own address or to a VIP
	everAnswered     bool     // to any address
	askedAt          int      // the tick of the last request
	misses           int      // since the last answer to any address
	missedAt         int      // the tick of the last miss
	recoveringUntil  int      // until this tick, a standby still reports the last silence
	lossyUntil       int      // until this tick, misses count as packet loss and not as strikes
}

// probe is the state of one Request: one next hop, asked from one source address.
type probe struct {
	Request
	hop               *hop
	mustBeAnswered    bool // if false, a missing answer is no fault
	askedOrAnsweredAt int  // the tick at which it was last asked or answered
	answered          bool // answered since this host added the VIP; for the host's own address, ever
	missed            bool // unanswered since the next hop's last reply to any address
	strikes           int  // misses while the next hop answered other addresses
}

// NewNextHopProber returns a NextHopProber without next hops. The function holds reports whether this host may now send from a
// VIP's address.
func NewNextHopProber(holds func(netip.Addr) bool) *NextHopProber {
	return &NextHopProber{holds: holds, now: steadyTicks, refusedUntil: map[Request]int{}}
}

// Set replaces the requests, and keeps the state of those that stay.
//
// A working router may ignore some requests, such as ARP from outside its subnet. Two rules say when a missing answer is a fault:
//   - The request's value in the map is true, or the request has been answered before (probe.mustBeAnswered).
//   - The next hop is in mustAnswerHolder, has never answered any request, and this host holds a VIP that uses it. The VIPs'
//     traffic needs these next hops, so each must answer at least one address: the host's own, or a VIP.
func (h *NextHopProber) Set(requests map[Request]bool, mustAnswerHolder ...netip.Addr) {
	for _, nextHop := range h.hops {
		nextHop.probes = slices.DeleteFunc(nextHop.probes, func(p *probe) bool { _, stays := requests[p.Request]; return !stays })
	}
	h.hops = slices.DeleteFunc(h.hops, func(nextHop *hop) bool { return len(nextHop.probes) == 0 })
	for _, r := range slices.SortedFunc(maps.Keys(requests), compareRequests) {
		nextHop := h.hop(r.Hop)
		if nextHop == nil {
			nextHop = &hop{addr: r.Hop}
			h.hops = append(h.hops, nextHop)
		}
		nextHop.mustAnswerHolder = slices.Contains(mustAnswerHolder, r.Hop)
		if h.probe(r) == nil {
			nextHop.probes = append(nextHop.probes, &probe{Request: r, hop: nextHop, mustBeAnswered: requests[r]})
		}
	}
}

func compareRequests(a, b Request) int {
	if a.Hop != b.Hop {
		return a.Hop.Compare(b.Hop)
	}
	return a.From.Compare(b.From)
}

func (h *NextHopProber) hop(addr netip.Addr) *hop {
	if i := slices.IndexFunc(h.hops, func(nextHop *hop) bool { return nextHop.addr == addr }); i >= 0 {
		return h.hops[i]
	}
	return nil
}

func (h *NextHopProber) probe(r Request) *probe {
	if nextHop := h.hop(r.Hop); nextHop != nil {
		if i := slices.IndexFunc(nextHop.probes, func(p *probe) bool { return p.Request == r }); i >= 0 {
			return nextHop.probes[i]
		}
	}
	return nil
}

// Claimed resets a request's state. Call it after this host has added a VIP and sent the request from it. The request then counts
// as never asked, so unless a reply comes, Tick repeats it before the routine ones.
func (h *NextHopProber) Claimed(r Request) {
	if p := h.probe(r); p != nil {
		*p = probe{Request: r, hop: p.hop, mustBeAnswered: p.mustBeAnswered}
	}
}

// Answered notes the answer to a request, however late it is.
func (h *NextHopProber) Answered(r Request) {
	p := h.probe(r)
	if p == nil || !h.canSend(p) {
		return
	}
	nextHop := p.hop
	// Detect packet loss: the next hop is not silent, but has missed a request from the host's own address, which it usually
	// answers.
	missedByHost := func(own *probe) bool { return !own.From.IsValid() && own.answered && own.missed }
	if nextHop.misses < standbyMisses && slices.ContainsFunc(nextHop.probes, missedByHost) {
		nextHop.lossyUntil = h.now + lossyTicks
	}
	*p = probe{Request: r, hop: nextHop, mustBeAnswered: true, askedOrAnsweredAt: h.now, answered: true}
	nextHop.everAnswered = true
	delete(h.refusedUntil, r)
	if h.pending == p {
		h.pending = nil
	}
	// This answer shows that the next hop works. So each VIP that it has left unanswered gets a strike, unless the next hop was
	// silent altogether or the path is lossy.
	for _, other := range nextHop.probes {
		missedForVIP := other.missed && other.mustBeAnswered && other.From.IsValid()
		if missedForVIP && nextHop.misses < standbyMisses && h.now >= nextHop.lossyUntil {
			h.strike(other)
		}
		other.missed = false
	}
	if h.silent(nextHop, standbyMisses) {
		nextHop.recoveringUntil = h.now + recoveryTicks
	}
	nextHop.misses = 0
}

// HasStrikes reports whether the request has gone unanswered while the next hop answered another.
func (h *NextHopProber) HasStrikes(r Request) bool {
	p := h.probe(r)
	return p != nil && p.strikes > 0
}

// strike counts a missing answer while the next hop answers other addresses.
func (h *NextHopProber) strike(p *probe) {
	if p.strikes++; p.strikes < refusalStrikes {
		return
	}
	// p is now Refused. A switch port that drops one VIP may drop all 30, and collecting strikes for each would take too long. So
	// the other held VIPs are Refused too, if they must be answered and have had no answer yet.
	for _, other := range p.hop.probes {
		isUnansweredVIP := other.From.IsValid() && other.mustBeAnswered && !other.answered
		if other == p || (isUnansweredVIP && h.canSend(other)) {
			h.refusedUntil[other.Request] = h.now + refusalTicks
		}
	}
}

// Tick returns the request to send now, if one is due. Pass all answers that have arrived to Answered first.
func (h *NextHopProber) Tick() (r Request, due bool) {
	h.now++
	maps.DeleteFunc(h.refusedUntil, func(_ Request, until int) bool { return until <= h.now })
	if p := h.pending; p != nil && h.missCounts(p) && h.canSend(p) {
		p.missed = true
		p.hop.misses++
		p.hop.missedAt = h.now
	}
	h.pending = h.next()
	if h.pending == nil {
		return r, false
	}
	h.pending.askedOrAnsweredAt = h.now
	h.pending.hop.askedAt = h.now
	return h.pending.Request, true
}

// next returns the request to send, or nil. It takes the first of these groups that has one:
//
//   - For a next hop that has begun to miss replies: the host's own address, if that has not been missed yet.
//   - For such a next hop: any other address that has not been missed yet.
//   - For such a next hop: any address.
//   - A VIP that has strikes, but too few for the verdict Refused.
//   - Any request that was last asked steadyTicks ago or more.
//
// Within a group the next hops take turns, and so do the addresses for each of them.
func (h *NextHopProber) next() *probe {
	inDoubt := func(p *probe) bool { return p.hop.misses > 0 && p.hop.misses < holderMisses && h.missCounts(p) }
	for _, wanted := range []func(*probe) bool{
		func(p *probe) bool { return inDoubt(p) && !p.missed && !p.From.IsValid() },
		func(p *probe) bool { return inDoubt(p) && !p.missed },
		inDoubt,
		func(p *probe) bool { return p.strikes > 0 && p.strikes < refusalStrikes && h.now >= p.hop.lossyUntil },
		func(p *probe) bool { return h.now-p.askedOrAnsweredAt >= steadyTicks },
	} {
		var best *probe
		for _, nextHop := range h.hops {
			for _, p := range nextHop.probes {
				if !wanted(p) || !h.canSend(p) {
					continue
				}
				waitsLongerAtSameHop := best != nil && nextHop == best.hop && p.askedOrAnsweredAt < best.askedOrAnsweredAt
				if best == nil || nextHop.askedAt < best.hop.askedAt || waitsLongerAtSameHop {
					best = p
				}
			}
		}
		if best != nil {
			return best
		}
	}
	return nil
}

// missCounts reports whether a missing reply to the request counts against its next hop, by one of the two rules at Set.
func (h *NextHopProber) missCounts(p *probe) bool {
	isHeld := func(other *probe) bool { return other.From.IsValid() && h.holds(other.From) }
	owesFirstAnswer := p.hop.mustAnswerHolder && !p.hop.everAnswered
	return p.mustBeAnswered || (owesFirstAnswer && slices.ContainsFunc(p.hop.probes, isHeld))
}

// canSend reports whether this host may send from the request's source address now.
func (h *NextHopProber) canSend(p *probe) bool { return !p.From.IsValid() || h.holds(p.From) }

// silent reports whether the next hop has missed at least that many replies in a row. Misses expire after RefusalLasts. Some
// next hops answer only VIPs, so a host that has lost its VIPs could never get the answer that clears the misses.
func (h *NextHopProber) silent(nextHop *hop, misses int) bool {
	return nextHop.misses >= misses && h.now-nextHop.missedAt < refusalTicks
}

// Verdict judges the next hop r.Hop for the VIP r.From. holder is false if this host is a standby for that VIP. A standby
// reports Silent earlier and for longer: see standbyMisses.
func (h *NextHopProber) Verdict(r Request, holder bool) Verdict {
	switch nextHop := h.hop(r.Hop); {
	case nextHop == nil:
		return Answering
	case h.silent(nextHop, holderMisses), !holder && (h.silent(nextHop, standbyMisses) || h.now < nextHop.recoveringUntil):
		return Silent
	case h.refusedUntil[r] > h.now:
		return Refused
	}
	return Answering
}

// InDoubt reports whether the next hop has left a request unanswered, so that the Verdict may soon not be Answering.
func (h *NextHopProber) InDoubt(r Request) bool {
	nextHop := h.hop(r.Hop)
	if nextHop == nil {
		return false
	}
	hasStrikes := func(p *probe) bool { return p.strikes > 0 && h.canSend(p) }
	return nextHop.misses > 0 || h.refusedUntil[r] > h.now || slices.ContainsFunc(nextHop.probes, hasStrikes)
}

// Undecided reports whether a next hop must answer this host's own address, but has neither answered yet nor missed
// holderMisses replies.
func (h *NextHopProber) Undecided(addr netip.Addr) bool {
	own := h.probe(Request{Hop: addr})
	awaitsAnswer := own != nil && own.mustBeAnswered && !own.answered
	return awaitsAnswer && own.hop.misses < holderMisses
}
