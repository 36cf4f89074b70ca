package vip

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const (
	simTick     = 250 * time.Millisecond
	simGateways = 3
	// A run of a built-in mover makes at most this many requests to Hetzner, which allows simLimit in an hour.
	simRequests, simLimit = 4, 3600
)

// simCloud is a cloud with three gateways. While it is faulty, calls are rejected, get lost or land late, reads are
// stale, other software moves addresses, and leases change at random.
type simCloud struct {
	t        *testing.T
	seed     uint64
	rand     *rand.Rand
	now      time.Duration
	faulty   bool
	flap     time.Duration // the mean time between changes of holder while faulty
	tokens   float64       // of the provider's rate limit
	requests int
	vips     []*simVIP
}

type simVIP struct {
	gateways [simGateways]*Delivery
	ends     [simGateways]time.Duration // of the running call
	answers  [simGateways]Answer
	holder   int       // -1: none
	moves    []simMove // accepted; some have not landed yet
	traffic  bool
}

type simMove struct {
	to int // simGateways: a host that is no gateway
	at time.Duration
}

// at returns where the cloud delivered the address at a time.
func (v *simVIP) at(when time.Duration) int {
	last := simMove{to: simGateways, at: -time.Hour}
	for _, m := range v.moves {
		if m.at <= when && m.at >= last.at {
			last = m
		}
	}
	return last.to
}

func newSimCloud(t *testing.T, seed uint64, vips int, flap time.Duration) *simCloud {
	c := &simCloud{t: t, seed: seed, rand: rand.New(rand.NewPCG(seed, 0)), faulty: true, flap: flap, tokens: simLimit}
	for range vips {
		v := &simVIP{holder: -1, traffic: c.rand.IntN(2) == 0}
		for g := range v.gateways {
			v.gateways[g] = NewDelivery(0, DefaultCloudTimes, vips, false)
		}
		c.vips = append(c.vips, v)
	}
	return c
}

func (c *simCloud) upTo(d time.Duration) time.Duration { return time.Duration(c.rand.Int64N(int64(d))) }
func (c *simCloud) every(d time.Duration) bool         { return c.faulty && c.upTo(d) < simTick }
func (c *simCloud) fault(percent int) bool             { return c.faulty && c.rand.IntN(100) < percent }

func (c *simCloud) elect(v *simVIP, g int) {
	if v.holder >= 0 {
		v.gateways[v.holder].Release(c.now)
	}
	if v.holder = -1; g >= 0 && v.gateways[g].Eligible() {
		v.holder = g
		v.gateways[g].Hold(c.now)
	}
}

// call returns the answer to a call, and makes a move land even if its caller is killed meanwhile.
func (c *simCloud) call(v *simVIP, g int, verb Verb) (Answer, time.Duration) {
	c.requests += simRequests
	if c.tokens -= simRequests; c.tokens < 0 {
		c.t.Fatalf("at %v the provider's rate limit is exceeded", c.now)
	}
	if verb == Move && v.holder != g {
		c.t.Fatalf("at %v gateway %d starts a move without the lease", c.now, g)
	}
	took, read, lands := c.upTo(time.Second), c.now, c.now+time.Second+c.upTo(5*time.Second)
	if c.fault(30) {
		read -= c.upTo(8 * time.Second)
	}
	if c.fault(20) {
		lands += c.upTo(40 * time.Second)
	}
	switch {
	case c.fault(15): // rejected
		return Failed, took
	case v.at(read) == g:
		return Yes, took
	case verb == Check:
		return Elsewhere, took
	case c.fault(10): // accepted and forgotten
		return Yes, took
	}
	v.moves = append(v.moves, simMove{g, lands})
	if c.fault(10) { // the response is lost
		return Failed, 20 * time.Second
	}
	return Yes, took
}

func (c *simCloud) run(d time.Duration) {
	for end := c.now + d; c.now < end; c.now += simTick {
		c.tokens = min(simLimit, c.tokens+simLimit*simTick.Hours())
		for _, v := range c.vips {
			c.step(v)
		}
	}
}

func (c *simCloud) step(v *simVIP) {
	if old := c.now - time.Minute; c.now%time.Minute == 0 {
		was := simMove{v.at(old), old}
		v.moves = append(slices.DeleteFunc(v.moves, func(m simMove) bool { return m.at <= old }), was)
	}
	if c.every(c.flap) || v.holder < 0 && !c.faulty {
		c.elect(v, c.rand.IntN(simGateways+1)-1)
	}
	if c.every(3 * time.Minute) {
		v.moves = append(v.moves, simMove{c.rand.IntN(simGateways + 1), c.now})
	}
	if at := v.at(c.now); v.traffic && v.holder >= 0 && at != v.holder && at < simGateways {
		v.gateways[v.holder].Relayed(c.now)
	}
	for g, d := range v.gateways {
		if _, idle := d.Next(); !idle && c.now >= v.ends[g] {
			d.Done(c.now, v.answers[g], "")
		}
		if d.GiveUp(c.now) {
			c.elect(v, (g+1)%simGateways)
		}
		if verb := d.Start(c.now); verb != "" {
			answer, took := c.call(v, g, verb)
			v.answers[g], v.ends[g] = answer, c.now+took
		}
		if d.Settled() && (g != v.holder || v.traffic && v.at(c.now) < simGateways && v.at(c.now) != g) {
			c.t.Fatalf("at %v gateway %d is settled; %d holds, and the cloud delivers to %d", c.now, g, v.holder, v.at(c.now))
		}
	}
}

func (c *simCloud) expectDelivered() {
	c.t.Helper()
	for i, v := range c.vips {
		if v.holder < 0 || v.at(c.now) != v.holder || !v.gateways[v.holder].Settled() {
			c.t.Fatalf("seed %d: VIP %d is not settled: %d holds, and the cloud delivers to %d", c.seed, i, v.holder, v.at(c.now))
		}
	}
}

func TestTheAddressEndsAtItsHolderWhateverTheCloudDid(t *testing.T) {
	for seed := range uint64(300) {
		c := newSimCloud(t, seed, 1, 5*time.Second<<(seed%6))
		c.run(10 * time.Minute)
		c.faulty = false
		c.run(5 * time.Minute)
		c.expectDelivered()

		v := c.vips[0]
		holder := v.holder
		v.moves = append(v.moves, simMove{(holder + 1) % simGateways, c.now})
		c.run(3 * time.Minute)
		if c.expectDelivered(); v.holder != holder {
			t.Fatalf("seed %d: one late call has cost a handover", seed)
		}
	}
}

// The simulation fails at the first request above the limit.
func TestMoversKeepWithinTheRateLimit(t *testing.T) {
	for _, vips := range []int{1, 2, 14} {
		c := newSimCloud(t, 1, vips, 2*time.Second)
		c.run(3 * time.Hour)
		c.faulty = false
		c.run(2 * time.Hour)
		c.expectDelivered()
		c.requests = 0
		if c.run(time.Hour); c.requests > simLimit/2 {
			t.Errorf("%d settled VIPs make %d requests in an hour", vips, c.requests)
		}
	}
}
