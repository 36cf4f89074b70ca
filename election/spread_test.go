package election

import (
	"slices"
	"testing"
	"time"
)

var (
	sixVIPs  = []string{"1", "2", "3", "4", "5", "6"}
	twoPools = [][]string{sixVIPs[:3], sixVIPs[3:]}
)

// spreading is a world whose nodes spread the VIPs as gateways do.
type spreading struct {
	*world
	moves []spreadMove
}

type spreadMove struct {
	Move
	at time.Duration
}

// newSpreading returns a group in which n1 holds all VIPs.
func newSpreading(seed uint64, delay time.Duration) *spreading {
	w := &spreading{world: newWorld(seed, 3, sixVIPs, Profiles["wan"])}
	eligible := func(ok bool) {
		for _, n := range w.nodes[1:] {
			for _, vip := range sixVIPs {
				n.do(func(m *Machine, now time.Duration) Ready { return m.SetEligible(now, vip, ok, "starting") })
			}
		}
	}
	for _, n := range w.nodes {
		n.cfg.SpreadDelay = delay
		n.start()
		w.after(w.upTo(time.Second), func() { w.poll(n) })
	}
	eligible(false)
	w.run(4 * w.timing.Lease)
	eligible(true)
	return w
}

func (w *spreading) poll(n *node) {
	w.after(500*time.Millisecond, func() { w.poll(n) })
	if n.m == nil || n.paused {
		return
	}
	moves := n.m.Spread(n.clock(), twoPools, Zones{}, 0)
	for _, move := range moves {
		n.do(func(m *Machine, now time.Duration) Ready { return m.Offer(now, move.VIP) })
	}
	w.after(20*time.Millisecond, func() {
		n.do(func(m *Machine, now time.Duration) Ready {
			i := slices.IndexFunc(moves, func(move Move) bool { return m.SuccessorIsHealthy(move, 0) })
			if i < 0 {
				return m.Tick(now)
			}
			r, err := m.HandOver(now, moves[i].VIP, moves[i].To)
			if err == nil {
				w.moves = append(w.moves, spreadMove{moves[i], w.now})
			}
			return r
		})
	})
}

// even reports whether each node holds one VIP of each pool.
func (w *spreading) even() bool {
	holders := map[string]string{}
	for _, vip := range sixVIPs {
		if len(w.holders(vip)) != 1 {
			return false
		}
		holders[vip] = w.holders(vip)[0].cfg.ID
	}
	return !slices.ContainsFunc(twoPools, func(pool []string) bool { return gap(holders, pool, []string{"n1", "n2", "n3"}) > 0 })
}

// orderly demands that VIPs moved one at a time, and none twice in a minute.
func (w *spreading) orderly(t *testing.T, seed uint64) {
	t.Helper()
	if w.broken != "" {
		t.Fatalf("seed %d: %s\n%s", seed, w.broken, w.report())
	}
	for i, move := range w.moves {
		for _, before := range w.moves[:i] {
			if since := move.at - before.at; since < 9*time.Second || move.VIP == before.VIP && since < 59*time.Second {
				t.Fatalf("seed %d: %+v comes %v after %+v", seed, move, since, before)
			}
		}
	}
}

func TestSpreadingWaitsAndThenMovesOneAtATime(t *testing.T) {
	for seed := range uint64(20) {
		w := newSpreading(seed, time.Minute)
		if w.run(35 * time.Second); len(w.moves) > 0 {
			t.Fatalf("seed %d: moves in the first minute: %+v", seed, w.moves)
		}
		if w.run(2 * time.Minute); !w.even() || len(w.moves) != 4 {
			t.Fatalf("seed %d: even %t after the moves %+v\n%s", seed, w.even(), w.moves, w.report())
		}
		// After a crash two members have VIPs to give.
		w.nodes[0].kill(true)
		if w.run(3 * time.Minute); len(w.moves) != 4 {
			t.Fatalf("seed %d: moves while a member is missing: %+v", seed, w.moves[4:])
		}
		w.nodes[0].start()
		if w.run(55 * time.Second); len(w.moves) != 4 {
			t.Fatalf("seed %d: moves in the first minute after a restart: %+v", seed, w.moves[4:])
		}
		if w.run(2 * time.Minute); !w.even() {
			t.Fatalf("seed %d: uneven after the moves %+v\n%s", seed, w.moves, w.report())
		}
		w.orderly(t, seed)
	}
}

func TestNoDelayMeansNoSpreading(t *testing.T) {
	w := newSpreading(1, 0)
	if w.run(5 * time.Minute); len(w.moves) > 0 {
		t.Errorf("moves: %+v", w.moves)
	}
}

// Without the growing wait, a host that fails every two minutes would be given two VIPs each time: 60 moves an hour.
func TestAFlappingHostCausesNoStorm(t *testing.T) {
	const down = 15 * time.Second
	flaps := map[string]func(w *spreading, n *node){
		"crashes": func(w *spreading, n *node) { n.kill(true); w.after(down, n.start) },
		"hangs":   func(w *spreading, n *node) { n.pause(); w.after(down, n.resume) },
		"loses its link": func(w *spreading, n *node) {
			for _, vip := range sixVIPs {
				n.do(func(m *Machine, now time.Duration) Ready { return m.SetEligible(now, vip, false, "link down") })
				w.after(down, func() { n.do(func(m *Machine, now time.Duration) Ready { return m.SetEligible(now, vip, true, "") }) })
			}
		},
	}
	for name, flap := range flaps {
		for i, every := range []time.Duration{30 * time.Second, 2 * time.Minute, 5 * time.Minute} {
			w := newSpreading(uint64(i), time.Minute)
			w.run(3 * time.Minute)
			before := len(w.moves)
			for range time.Hour / every {
				flap(w, w.nodes[2])
				w.run(every)
			}
			moves := len(w.moves) - before
			t.Logf("a host %s every %v: %d moves in an hour", name, every, moves)
			if moves > 16 {
				t.Errorf("a host %s every %v: %d moves in an hour", name, every, moves)
			}
			if w.run(20 * time.Minute); !w.even() {
				t.Errorf("a host %s every %v: uneven after it has recovered\n%s", name, every, w.report())
			}
			w.orderly(t, uint64(i))
		}
	}
}

func TestSpreadingEndsEvenAfterRandomFaults(t *testing.T) {
	for seed := range uint64(*seedsFlag / 25) {
		w := newSpreading(seed, time.Minute)
		for range 5 {
			w.run(w.upTo(3 * time.Minute))
			w.upset()
			w.run(3 * w.timing.Lease)
			w.heal()
		}
		if w.run(25 * time.Minute); !w.even() {
			t.Fatalf("seed %d: uneven after the moves %+v\n%s", seed, w.moves, w.report())
		}
		w.orderly(t, seed)
	}
}
