package election

import (
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

const sharedVIP, tenantVIP = "shared", "tenant"

var twoGroups = Selection{sharedVIP: {"n1", "n2", "n3"}, tenantVIP: {"n4", "n5"}}

// grouped is a world of five members in twoGroups, in which n1 and n4 hold the VIPs.
type grouped struct {
	dissenter *node // it alone prefers n2
	*world
	pools     [][]string
	preferred map[string][]string
	linkDown  map[string]bool
	moves     int
}

func newGrouped(seed uint64, timing string) *grouped {
	w := &grouped{world: newWorld(seed, 5, []string{sharedVIP, tenantVIP}, Profiles[timing]), pools: [][]string{{sharedVIP}, {tenantVIP}}}
	w.linkDown = map[string]bool{"n2": true, "n3": true, "n5": true}
	for _, n := range w.nodes {
		n.cfg.SpreadDelay = time.Minute
		w.restart(n)
		w.after(w.upTo(time.Second), func() { w.poll(n) })
	}
	w.run(4 * w.timing.Lease)
	clear(w.linkDown)
	w.run(2 * time.Second)
	return w
}

func (w *grouped) restart(n *node) {
	n.start()
	w.judge(n)
}

func (w *grouped) judge(n *node) {
	n.m.Select(twoGroups)
	for vip := range twoGroups {
		n.do(func(m *Machine, now time.Duration) Ready {
			return m.SetEligible(now, vip, twoGroups.Admits(vip, n.cfg.ID) && !w.linkDown[n.cfg.ID], "barred")
		})
	}
}

func (w *grouped) poll(n *node) {
	w.after(500*time.Millisecond, func() { w.poll(n) })
	if n.m == nil {
		return
	}
	w.judge(n)
	preferred := w.preferred
	if n == w.dissenter {
		preferred = map[string][]string{sharedVIP: {"n2"}}
	}
	for _, move := range n.m.Spread(n.clock(), w.pools, Zones{Preferred: preferred}, 0) {
		n.do(func(m *Machine, now time.Duration) Ready { return m.Offer(now, move.VIP) })
		w.after(20*time.Millisecond, func() {
			n.do(func(m *Machine, now time.Duration) Ready {
				if !m.SuccessorIsHealthy(move, 0) {
					return m.Tick(now)
				}
				w.moves++
				r, _ := m.HandOver(now, move.VIP, move.To)
				return r
			})
		})
	}
}

func (w *grouped) holderOf(vip string) string {
	if holders := w.holders(vip); len(holders) == 1 {
		return holders[0].cfg.ID
	}
	return ""
}

func TestAStandbyDoesNotWaitForExcludedMembers(t *testing.T) {
	for seed := range uint64(5) {
		w := newGrouped(seed, "cloud")
		for _, n := range []*node{w.nodes[4], w.nodes[3]} { // one of the two ranks behind an excluded member
			n.m.ConntrackSynced(n.clock(), tenantVIP)
			if wait := n.m.vipState(tenantVIP).campaignDelay(); wait > w.timing.Spread/2 {
				t.Fatalf("seed %d: %s waits %v, although it is the only standby", seed, n.cfg.ID, wait)
			}
			w.linkDown["n4"] = true
			w.run(2 * time.Second)
			clear(w.linkDown)
			w.run(2 * time.Second)
			if w.holderOf(tenantVIP) != "n5" {
				t.Fatalf("seed %d: n5 has not taken over\n%s", seed, w.report())
			}
		}
	}
}

func TestAVIPReturnsToItsPreferredMember(t *testing.T) {
	for name, disturb := range map[string]func(w *grouped){
		"a calm group":               func(*grouped) {},
		"a dead member of its group": func(w *grouped) { w.nodes[2].kill(true) },
		"a dead holder of another":   func(w *grouped) { w.nodes[3].kill(true) },
		"a member that keeps restarting": func(w *grouped) {
			for i := range 8 {
				w.after(time.Duration(i)*20*time.Second, func() { w.nodes[2].kill(true); w.restart(w.nodes[2]) })
			}
		},
		"another group that keeps failing": func(w *grouped) {
			for i := range 8 {
				n := w.nodes[3+i%2]
				w.after(time.Duration(i)*20*time.Second, func() { n.kill(true); w.after(10*time.Second, func() { w.restart(n) }) })
			}
		},
	} {
		w := newGrouped(1, "wan")
		w.preferred = map[string][]string{sharedVIP: {"n2"}}
		disturb(w)
		if w.run(30 * time.Second); w.moves > 0 {
			t.Errorf("%s: the VIP has moved before n2 was healthy for a minute", name)
		}
		if w.run(130 * time.Second); w.holderOf(sharedVIP) != "n2" || w.moves != 1 || w.broken != "" {
			t.Errorf("%s: %q holds the VIP after %d moves %s", name, w.holderOf(sharedVIP), w.moves, w.broken)
		}
	}
}

func TestOpposingPreferencesLetTheVIPRest(t *testing.T) {
	w := newGrouped(1, "wan")
	w.preferred, w.dissenter = map[string][]string{sharedVIP: {"n1"}}, w.nodes[0]
	restartWith := func(n *node, digest uint64) {
		n.cfg.Digests = map[string]uint64{sharedVIP: digest}
		n.kill(true)
		w.restart(n)
		w.run(30 * time.Second)
	}
	restartWith(w.dissenter, 2)
	restartWith(w.nodes[1], 1)
	restartWith(w.nodes[2], 1)
	if w.run(30 * time.Minute); w.moves > 2 {
		t.Errorf("the VIP has moved %d times", w.moves)
	}
	w.dissenter = nil
	restartWith(w.nodes[0], 1)
	if w.run(10 * time.Minute); w.holderOf(sharedVIP) != "n1" {
		t.Errorf("%q holds the VIP once all agree on n1", w.holderOf(sharedVIP))
	}
}

func TestAPreferredMemberWhoseLinkFlapsAttractsNoVIP(t *testing.T) {
	w := newGrouped(1, "wan")
	w.preferred = map[string][]string{sharedVIP: {"n2"}}
	for i := range 40 {
		w.linkDown["n2"] = i%4 == 0
		w.run(10 * time.Second)
	}
	if w.moves > 0 {
		t.Fatalf("%d moves while the link flaps", w.moves)
	}
	if w.run(90 * time.Second); w.holderOf(sharedVIP) != "n2" {
		t.Errorf("%q holds the VIP after the link has settled", w.holderOf(sharedVIP))
	}
}

func TestSpreadingCountsOnlyTheMembersOfTheVIP(t *testing.T) {
	w := newGrouped(1, "wan")
	w.nodes[3].kill(true)
	w.run(time.Minute)
	m := w.nodes[0].m
	if voters := m.voters(); !m.allAdmittedLive(sharedVIP, voters) || m.allAdmittedLive(tenantVIP, voters) || m.allAdmittedLive("without node=", voters) {
		t.Errorf("with the voters %v, only the shared VIP has all its members", voters)
	}
	layout := Layout{Holders: map[string]string{"a": "n4", "b": "n4"}, Pools: [][]string{{"a", "b"}}, Selection: Selection{"a": {"n4", "n5"}, "b": {"n4"}}}
	if moves := layout.Moves("n4", []string{"n1", "n4", "n5"}); len(moves) != 1 || moves[0].VIP != "a" || moves[0].To != "n5" {
		t.Errorf("moves %+v, want only that of a to n5", moves)
	}
}

func TestAVIPDoesNotReturnIntoAFaultThatWasOnlyForgotten(t *testing.T) {
	for fault, returns := range map[time.Duration]bool{time.Minute: true, 5 * time.Minute: false} {
		w := newGrouped(1, "wan")
		w.preferred = map[string][]string{sharedVIP: {"n1"}}
		preferred := w.nodes[0]
		setFaults := func(faults cluster.Faults) {
			preferred.do(func(m *Machine, now time.Duration) Ready { return m.SetFaults(now, sharedVIP, faults) })
		}
		setFaults(cluster.SwitchPort)
		w.run(2 * time.Second)
		preferred.do(func(m *Machine, now time.Duration) Ready { return m.Resign(now, sharedVIP, "impaired") })
		w.run(fault)
		setFaults(0)
		if w.run(30 * time.Minute); (w.holderOf(sharedVIP) == "n1") != returns || (len(preferred.m.Memory().Distrusted) == 0) != returns {
			t.Errorf("after a fault that was reported for %v, %s holds the VIP", fault, w.holderOf(sharedVIP))
		}
	}
}
