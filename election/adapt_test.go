package election

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// electAuto starts three members with --timing auto, and returns the holder and the standbys.
func (w *world) electAuto() (*node, []*node) {
	w.starts = func(n *node) { n.cfg.LongestLease = autoLongest }
	w.elect(three...)
	return w.roles()
}

// roles returns the holder and the standbys.
func (w *world) roles() (*node, []*node) {
	holder := w.holders(vip)[0]
	return holder, slices.DeleteFunc(slices.Clone(w.nodes), func(n *node) bool { return n == holder })
}

// survives reports whether the holder keeps its lease while some nodes pause.
func (w *world) survives(pause time.Duration, nodes ...*node) bool {
	gains := w.gains
	for _, n := range nodes {
		n.pause()
		w.after(pause, n.resume)
	}
	w.run(pause + 3*w.timing.Lease + w.upTo(w.timing.Lease))
	return w.gains == gains && len(w.holders(vip)) == 1
}

func TestAutoLosesNoLeaseAfterTheFirstPause(t *testing.T) {
	eachSeed(t, 3, func(w *world) string {
		w.electAuto()
		pause := 150*time.Millisecond + w.upTo(1350*time.Millisecond)
		lost := false
		for i := range 6 {
			w.rand.Shuffle(3, func(i, j int) { w.nodes[i], w.nodes[j] = w.nodes[j], w.nodes[i] })
			survived := w.survives(pause, w.nodes[w.rand.IntN(3):]...)
			if !survived && lost {
				return fmt.Sprintf("pause %d of %v cost the lease", i+1, pause)
			}
			lost = lost || !survived
		}
		return w.broken
	})
}

func TestAutoSurvivesAPauseOfTheLastStandby(t *testing.T) {
	eachSeed(t, 3, func(w *world) string {
		_, standbys := w.electAuto()
		standbys[0].kill(true)
		if w.run(time.Second); !w.survives(1500*time.Millisecond, standbys[1]) {
			return "the pause cost the lease"
		}
		return w.broken
	})
}

func TestAutoFailsOverAsFastAsDefaultOnQuietHosts(t *testing.T) {
	eachSeed(t, 3, func(w *world) string {
		holder, _ := w.electAuto()
		holder.kill(true)
		if w.run(w.timing.Lease * 105 / 100); len(w.holders(vip)) != 1 {
			return "no successor after a lease"
		}
		return w.broken
	})
}

func TestAutoFailsOverAsFastAfterOneStandbysPause(t *testing.T) {
	eachSeed(t, 3, func(w *world) string {
		holder, standbys := w.electAuto()
		if !w.survives(150*time.Millisecond+w.upTo(2*time.Second), standbys[w.rand.IntN(2)]) {
			return "the pause cost the lease"
		}
		w.run(autoLongest) // the promises from the time without a spare end
		holder.kill(true)
		if w.run(w.timing.Lease * 105 / 100); len(w.holders(vip)) != 1 {
			return "no successor after a lease"
		}
		return w.broken
	})
}

func TestAutoKeepsAPauseWhileItRecursAndThenForgetsIt(t *testing.T) {
	w := newWorld(1, 3, []string{vip}, Profiles[Auto])
	w.electAuto()
	expect := func(when, want string) {
		t.Helper()
		for _, n := range w.nodes {
			if got := n.m.Lease(); got.Reason != want {
				t.Fatalf("%s, the lease of %s is %+v, want %s", when, n.cfg.ID, got, want)
			}
		}
	}
	w.survives(time.Second, w.nodes...)
	for _, n := range w.nodes {
		n.kill(true)
		n.startWith(three...)
		w.run(3 * autoLongest)
	}
	expect("after a rolling restart", LeasePauses)
	for range 3 {
		w.survives(pauseMemory/2, w.nodes...) // too long to count
		w.run(2 * autoLongest)
		if !w.survives(time.Second, w.nodes...) {
			t.Fatalf("after %v, the same pause cost the lease again", w.now)
		}
	}
	w.survives(pauseMemory, w.nodes...)
	w.run(2 * autoLongest)
	expect("long after the last pause", LeaseQuiet)
}

func TestNeverTwoHoldersWithAuto(t *testing.T) {
	eachSeed(t, 3, func(w *world) string {
		w.starts = func(n *node) {
			n.cfg.Voters = three
			n.cfg.LongestLease = time.Duration(w.rand.IntN(3)) * 2 * w.timing.Lease
		}
		return chaos(w)
	})
}

// A release has no Memory, and waits for one lease.
func TestARollbackForgetsNoLongPromise(t *testing.T) {
	eachSeed(t, 3, func(w *world) string {
		w.electAuto()
		w.survives(time.Second, w.nodes...)
		holder, standbys := w.roles()
		w.split(holder)
		w.starts = func(n *node) {
			n.cfg.LongestLease = 0
			n.cfg.PreviousRun = Memory{}
		}
		for _, n := range standbys {
			n.do(func(m *Machine, now time.Duration) Ready { return m.ResignAll(now, "stopped") })
			w.after(max(0, n.m.ExitAt()-n.clock()), func() { n.startWith(three...) })
		}
		w.run(autoLongest)
		return w.staysWithOne()
	})
}

func TestTheDefaultTimingAdaptsLikeAuto(t *testing.T) {
	for profile := range Profiles {
		if adapts := LongestLease(profile) > 0; adapts != (profile == "default" || profile == "auto") {
			t.Errorf("the longest lease of %s is %v", profile, LongestLease(profile))
		}
	}
}
