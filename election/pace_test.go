package election

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// roll restarts the node as a rollout does, and waits until it is ready. It returns the longest time without a holder.
func (w *world) roll(n *node, change func(*Config)) (gap time.Duration) {
	held := w.now
	w.did = func(by *node, r Ready) {
		if slices.ContainsFunc(r.Transitions, func(t Transition) bool { return t.From == by.cfg.ID && t.To == "" && t.Reason == reasonRanOut }) {
			w.broken = "the lease of " + by.cfg.ID + " ran out"
		}
	}
	watch := func(d time.Duration) {
		for end := w.now + d; w.now < end; w.run(time.Millisecond) {
			if gap = max(gap, w.now-held); len(w.holders(vip)) > 0 {
				held = w.now
			}
		}
	}
	if slices.Contains(w.holders(vip), n) {
		n.do(func(m *Machine, now time.Duration) Ready { return m.Offer(now, vip) })
		watch(time.Millisecond)
		n.do(func(m *Machine, now time.Duration) (r Ready) {
			if successors := Healthiest(m.Accepted(vip, now-2*time.Millisecond)); len(successors) > 0 {
				r, _ = m.HandOver(now, vip, successors[w.rand.IntN(len(successors))])
			}
			return r
		})
		watch(handoverGap)
	}
	n.do(func(m *Machine, now time.Duration) Ready { return m.ResignAll(now, "stopped") })
	n.kill(false)
	watch(w.upTo(2 * w.timing.Lease))
	if change == nil {
		return gap
	}
	change(&n.cfg)
	for n.start(); n.m.whyAbstains != "" && w.now-held < time.Minute && w.broken == ""; {
		watch(10 * time.Millisecond)
	}
	watch(w.timing.Lease)
	return gap
}

// handoverGap is the longest time without a holder that packets wait out in a handover of these tests.
const handoverGap = 25 * time.Millisecond

func TestAnyTimingRollsToAnyOther(t *testing.T) {
	names := []string{"fast", "default", "cloud", "wan"}
	for i := range len(names) * len(names) {
		from := names[i/len(names)]
		to := names[i%len(names)]
		w := newWorld(uint64(i), 3, []string{vip}, Profiles[from])
		w.timing.Margin = min(w.timing.Margin, Profiles[to].Margin)
		w.elect(three...)
		for _, j := range w.rand.Perm(3) {
			if gap := w.roll(w.nodes[j], func(c *Config) { c.Timing = Profiles[to] }); gap > handoverGap || w.broken != "" {
				t.Fatalf("%s to %s: no holder for %v. %s\n%s", from, to, gap, w.broken, w.report())
			}
		}
	}
}

func TestNeverTwoHoldersWithAnotherTimingAtEveryStart(t *testing.T) {
	eachSeed(t, 3, func(w *world) string {
		w.starts = func(n *node) {
			n.cfg.Voters = three
			n.cfg.Timing = Profiles[[]string{"fast", "default"}[w.rand.IntN(2)]]
		}
		return chaos(w)
	})
}

func TestAFirstStartWaitsOnlyForVotersThatItHasNotHeard(t *testing.T) {
	eachSeed(t, 3, func(w *world) string {
		up := w.nodes[:2+w.rand.IntN(2)]
		for _, n := range up {
			n.cfg.LongestPreviousLease = 6 * w.timing.Lease
			n.startWith(three...)
		}
		if w.run(3 * w.timing.Lease); len(w.holders(vip)) != len(up)-2 {
			return fmt.Sprintf("%d voters have started, and %d hold", len(up), len(w.holders(vip)))
		}
		w.run(5 * w.timing.Lease)
		return w.staysWithOne()
	})
}

// Each instant at which an idle group sends wakes all its members.
func TestAnIdleGroupSendsOnlyAtOneHeartbeat(t *testing.T) {
	vips := []string{"a", "b", "c"}
	for seed := range uint64(20) {
		w := newWorld(seed, 3, vips, Profiles["default"])
		for i, n := range w.nodes {
			n.start()
			for j, v := range vips {
				n.do(func(m *Machine, now time.Duration) Ready { return m.SetEligible(now, v, i == j, "") })
			}
			w.run(w.upTo(w.timing.Lease))
		}
		w.run(time.Second)
		bursts := 0
		last := time.Duration(0)
		w.did = func(_ *node, r Ready) {
			if len(r.Send) > 0 && w.now-last > w.timing.Heartbeat/5 {
				bursts++
				last = w.now
			}
		}
		w.run(100 * w.timing.Heartbeat)
		if bursts < 99 || bursts > 105 || w.broken != "" {
			t.Errorf("seed %d: three holders sent in %d bursts during 100 heartbeats %s", seed, bursts, w.broken)
		}
	}
}

// A standby applies the batches in its socket at the first step in which the VIP is overdue. That must not wait for the election.
func TestAVIPIsOverdueBeforeItsLeaseEnds(t *testing.T) {
	for _, name := range []string{"fast", "default", "cloud", "wan"} {
		for phase := range 8 {
			timing := Profiles[name]
			w := newWorld(uint64(phase), 3, []string{vip}, timing)
			w.elect(three...)
			w.run(timing.Lease + time.Duration(phase)*timing.Heartbeat/2)
			warned := map[*node]bool{}
			w.did = func(by *node, _ Ready) {
				if len(by.m.Overdue()) > 0 && by.m.StatusOf(vip).Holder != "" {
					warned[by] = true
				}
			}
			if w.run(timing.Lease); len(warned) > 0 {
				t.Errorf("%s: the VIP is overdue although its holder lives", name)
			}
			w.holders(vip)[0].kill(false)
			if w.run(2 * timing.Lease); len(warned) != 2 {
				t.Errorf("%s, phase %d: %d standbys have found the VIP overdue before the holder was lost, want 2", name, phase, len(warned))
			}
		}
	}
}
