package election

import (
	"testing"
	"time"
)

// restartEmpty restarts a standby that replicates connections, and has not received them yet.
func (n *node) restartEmpty() {
	n.kill(true)
	n.cfg.Replicates = true
	n.start()
	n.w.run(5 * n.w.timing.Lease)
}

func TestAMemberWithoutTheConnectionsStandsLast(t *testing.T) {
	for seed := range uint64(100) {
		w, holder := calm(t, seed)
		filled := w.other(holder)
		for _, n := range w.standbys(holder) {
			n.restartEmpty()
		}
		filled.do(func(m *Machine, now time.Duration) Ready { return m.Filled(now, vip) })
		w.run(w.timing.Lease)
		holder.kill(true)
		w.run(2 * w.timing.Lease)
		w.heldBy(t, filled, "after a failover")

		holder.restartEmpty()
		filled.kill(true)
		if w.run(4*w.timing.Lease + emptyWait); len(w.holders(vip)) != 1 {
			t.Fatalf("seed %d: no member without the connections has taken the VIP\n%s", seed, w.report())
		}
	}
}
