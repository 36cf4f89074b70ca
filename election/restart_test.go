package election

import (
	"fmt"
	"slices"
	"testing"
)

func TestARestartWaitsOutTheStoredPromise(t *testing.T) {
	w := newWorld(1, 1, []string{vip}, Profiles["cloud"])
	n := w.elect("n1")
	n.cfg.Timing = Profiles["default"]
	for range 2 { // the second run must pass on what it was told
		n.startWith("n1")
		if w.run(w.timing.Lease / 3); n.m.whyAbstains == "" {
			t.Fatal("it votes after a third of its earlier lease")
		}
	}
}

func TestAStandbyThatLeavesSoonAfterTheFirstStartDeposesNoHolder(t *testing.T) {
	eachSeed(t, 3, func(w *world) string {
		for _, n := range w.nodes {
			n.cfg.LongestPreviousLease = 50 * w.timing.Lease
			n.start()
		}
		w.run(4 * w.timing.Lease)
		standby := w.nodes[(slices.Index(w.nodes, w.holders(vip)[0])+1)%3]
		if gap := w.roll(standby, func(*Config) {}); gap > handoverGap {
			return fmt.Sprintf("no holder for %v", gap)
		}
		return w.staysWithOne()
	})
}
