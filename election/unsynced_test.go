package election

import (
	"testing"
	"time"
)

// restartEmpty restarts a standby that replicates connections, and has not received them yet.
func (n *node) restartEmpty() {
	n.kill(true)
	n.cfg.ReplicatesConntrack = true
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
		filled.do(func(m *Machine, now time.Duration) Ready { return m.ConntrackSynced(now, vip) })
		w.run(w.timing.Lease)
		holder.kill(true)
		w.run(2 * w.timing.Lease)
		w.heldBy(t, filled, "after a failover")

		holder.restartEmpty()
		filled.kill(true)
		if w.run(4*w.timing.Lease + unsyncedWait); len(w.holders(vip)) != 1 {
			t.Fatalf("seed %d: no member without the connections has taken the VIP\n%s", seed, w.report())
		}
	}
}

// The member that returns has never heard the holder, whose lease ended with the quorum.
func TestAMemberThatRestoresTheQuorumStandsLast(t *testing.T) {
	for seed := range uint64(100) {
		w, holder := calm(t, seed)
		standbys := w.standbys(holder)
		lost := standbys[:len(standbys)/2+1]
		returning := lost[0]
		loseQuorum := func() {
			for _, n := range lost {
				n.kill(true)
			}
			w.run(3*w.timing.Lease + w.upTo(w.timing.Lease))
		}
		loseQuorum()
		w.faults = faults{late: 0.5, lateBy: w.timing.Heartbeat / 2} // without delays, the others are ahead by one message
		returning.restartEmpty()
		if now := w.holders(vip); len(now) != 1 || now[0] == returning {
			t.Fatalf("seed %d: no member with the connections holds the VIP\n%s", seed, w.report())
		}

		loseQuorum()
		for _, n := range append(standbys[len(lost):], holder) {
			n.do(func(m *Machine, now time.Duration) Ready { return m.SetEligible(now, vip, false, "no carrier") })
		}
		returning.restartEmpty()
		w.run(unsyncedWait)
		w.heldBy(t, returning, "while the others may not stand")
	}
}
