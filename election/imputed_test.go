package election

import (
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

func TestAMemberWithImputedFaultsIsTheLastChoice(t *testing.T) {
	for seed := range uint64(100) {
		w, holder := calm(t, seed)
		old := w.other(holder)
		for _, n := range w.standbys(old) {
			n.m.Impute(vip, map[string]cluster.Faults{old.cfg.ID: cluster.Block})
		}
		holder.kill(true)
		w.run(2 * w.timing.Lease)
		if got := w.holders(vip); len(got) != 1 || got[0] == old {
			t.Fatalf("seed %d: no healthy member has taken the VIP\n%s", seed, w.report())
		}
	}
}

func TestImputedFaultsLeaveNoVIPWithoutAHolder(t *testing.T) {
	for seed := range uint64(20) {
		w, holder := calm(t, seed)
		all := map[string]cluster.Faults{}
		for _, n := range w.nodes {
			all[n.cfg.ID] = cluster.Block
			n.m.Impute(vip, all)
		}
		holder.kill(true)
		if w.run(4 * w.timing.Lease); len(w.holders(vip)) != 1 {
			t.Fatalf("seed %d: the VIP has no holder\n%s", seed, w.report())
		}
	}
}
