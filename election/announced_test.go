package election

import (
	"slices"
	"testing"
)

func TestAllMembersKnowWhetherTheVIPWasAnnounced(t *testing.T) {
	w := newWorld(1, 3, []string{vip}, Profiles["default"])
	holder := w.elect(three...)
	for _, announced := range []bool{false, true, false, true} {
		holder.m.SetAnnounced(vip, announced)
		w.run(w.timing.Lease)
		for _, n := range w.nodes {
			if n.m.StatusOf(vip).Announced != announced || slices.Contains(n.m.Memory().Announced, vip) != announced {
				t.Errorf("%s does not know that announced is %t", n.cfg.ID, announced)
			}
		}
	}
	holder.kill(true)
	w.run(3 * w.timing.Lease)
	if successor := w.holders(vip)[0]; !successor.m.StatusOf(vip).Announced {
		t.Error("the successor would probe")
	}
	cfg := holder.cfg
	cfg.Incarnation, cfg.Earlier = 9, Memory{Announced: []string{vip}}
	if m, err := New(cfg, 0); err != nil || !m.StatusOf(vip).Announced {
		t.Errorf("a restart forgets the announcement: %v", err)
	}
}
