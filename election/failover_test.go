package election

import (
	"slices"
	"testing"
	"time"
)

// failovers measures, in simulation, from the power cut of a holder to the next
// one's gain, over many phases of the heartbeat.
func failovers(t *testing.T, profile string, replicas, trials int) []time.Duration {
	t.Helper()
	var gaps []time.Duration
	for seed := uint64(1); seed <= uint64(trials); seed++ {
		timing := Profiles[profile]
		w := newWorld(seed, replicas, []string{"192.0.2.10"}, timing)
		for _, n := range w.nodes {
			w.after(w.upTo(timing.Lease/10), n.start)
		}
		w.run(4*timing.Lease + w.upTo(timing.Lease))
		holders := w.holders("192.0.2.10")
		if len(holders) != 1 {
			t.Fatalf("seed %d: %d holders after the start\n%s", seed, len(holders), w.report())
		}
		crash, gap := w.now, time.Duration(0)
		holders[0].kill(true)
		w.claimed = func(string, *node) { gap = w.now - crash }
		w.run(4 * timing.Lease)
		if gap == 0 {
			t.Fatalf("seed %d: nobody took over\n%s", seed, w.report())
		}
		gaps = append(gaps, gap)
	}
	slices.Sort(gaps)
	return gaps
}

func TestFailoverTakesOneLease(t *testing.T) {
	for profile, timing := range Profiles {
		for _, replicas := range []int{3, 5} {
			gaps := failovers(t, profile, replicas, *seedsFlag/5)
			p := func(q float64) time.Duration { return gaps[int(q*float64(len(gaps)-1))].Round(100 * time.Microsecond) }
			t.Logf("%s, %d replicas: min %v, median %v, p95 %v, max %v", profile, replicas, p(0), p(0.5), p(0.95), p(1))
			// In true time the promise ends within a lease and the drift of it; then the
			// best ranked standby stands, its jitter, two round trips and timers on top.
			if limit := timing.Lease + timing.Spread/4 + 3*time.Millisecond; p(0.95) > limit {
				t.Errorf("%s, %d replicas: p95 %v is more than %v", profile, replicas, p(0.95), limit)
			}
		}
	}
}

func TestFirstElectionSpreadsVIPs(t *testing.T) {
	vips := []string{"192.0.2.10", "192.0.2.11", "192.0.2.12", "192.0.2.13", "192.0.2.14", "192.0.2.15"}
	w := newWorld(1, 3, vips, Profiles["default"])
	for _, n := range w.nodes {
		w.after(w.upTo(5*time.Millisecond), n.start)
	}
	w.run(time.Second)
	held := map[string]int{}
	for _, vip := range vips {
		holders := w.holders(vip)
		if len(holders) != 1 {
			t.Fatalf("%s has %d holders\n%s", vip, len(holders), w.report())
		}
		held[holders[0].cfg.ID]++
	}
	if held["n1"] != 2 || held["n2"] != 2 || held["n3"] != 2 {
		t.Errorf("the VIPs are held by %v: not spread evenly", held)
	}
}
