package election

import "testing"

func TestAllMembersKnowTheHoldersReach(t *testing.T) {
	w := newWorld(1, 3, []string{vip}, Profiles["default"])
	holder := w.elect(three...)
	for _, reach := range []Reach{Unannounced, Announced, Unannounced, Answered} {
		holder.m.SetReach(vip, reach)
		w.run(w.timing.Lease)
		for _, n := range w.nodes {
			if n.m.StatusOf(vip).Reach != reach || n.m.Memory().Reach[vip] != reach {
				t.Errorf("%s does not know the reach %d", n.cfg.ID, reach)
			}
		}
	}
	cfg := holder.cfg
	cfg.Incarnation, cfg.PreviousRun = 9, holder.m.Memory()
	if m, err := New(cfg, 0); err != nil || m.StatusOf(vip).Reach != Answered {
		t.Errorf("a restart forgets the reach: %v", err)
	}
	holder.kill(true)
	w.run(3 * w.timing.Lease)
	if successor := w.holders(vip)[0]; successor.m.StatusOf(vip).Reach != Answered {
		t.Error("the successor would probe")
	}
}
