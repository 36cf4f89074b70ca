package election

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestASurvivorRunsAloneUntilTheOthersReturn(t *testing.T) {
	eachSeed(t, 3, func(w *world) string {
		w.elect(three...)
		survivor := w.nodes[0]
		w.nodes[1].kill(true)
		w.nodes[2].kill(true)
		w.run(discoveryTime)
		if err := survivor.m.RunAlone(); err != nil {
			return err.Error()
		}
		w.run(2 * w.timing.Lease)
		w.after(3*w.timing.Lease, w.nodes[1].start)
		w.after(3*w.timing.Lease+w.upTo(w.timing.Lease), w.nodes[2].start)
		if wrong := w.staysWithOne(); wrong != "" {
			return wrong
		}
		w.split(survivor)
		w.run(3 * w.timing.Lease)
		return w.staysWithOne()
	})
}

func TestRunningAloneIsRefused(t *testing.T) {
	w := newWorld(1, 5, []string{vip}, Profiles["default"])
	refuses := func(n *node, why string) {
		t.Helper()
		if err := n.m.RunAlone(); !strings.Contains(fmt.Sprint(err), why) || n.m.Alone() {
			t.Fatalf("the refusal is %v, want %q", err, why)
		}
	}
	holder := w.elect(five...)
	w.run(discoveryTime)
	refuses(holder, "reached a quorum")
	for _, n := range w.nodes[2:] {
		n.kill(true)
	}
	w.nodes[0].startWith(five...)
	w.run(time.Second)
	refuses(w.nodes[0], "only just started")
	w.run(discoveryTime)
	w.nodes[0].do(func(m *Machine, now time.Duration) Ready { return m.SetEligible(now, vip, false, "link down") })
	refuses(w.nodes[0], "not eligible")
	if err := w.nodes[1].m.RunAlone(); err != nil {
		t.Fatal(err)
	}
	w.run(time.Second)
	refuses(w.nodes[0], "another gateway holds")
}

func TestASurvivorKeepsAVIPThatTheReturningMemberLacks(t *testing.T) {
	const second = "192.0.2.99"
	w := newWorld(1, 3, []string{vip, second}, Profiles["default"])
	survivor, back := w.nodes[0], w.nodes[1]
	survivor.startWith(three...)
	w.run(2 * discoveryTime)
	if err := survivor.m.RunAlone(); err != nil {
		t.Fatal(err)
	}
	w.run(time.Second)
	back.cfg.VIPs = []string{vip}
	back.startWith(three...)
	w.run(time.Second)
	for _, s := range survivor.m.Status() {
		if s.Role != Holder || s.Alone != (s.VIP == second) {
			t.Errorf("the survivor has %+v", s)
		}
	}
	if !back.m.OthersHave(second) || survivor.m.OthersHave(second) {
		t.Error("the members do not know which of them has the second VIP")
	}
}
