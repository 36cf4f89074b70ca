package election

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

var changes = [][2][]string{{three, five}, {five, three}, {{"n1"}, three}, {three, {"n1", "n2", "n4"}}, {three, {"n1", "n4", "n5"}}}

func voting(voters, previous []string) func(*Config) {
	return func(c *Config) {
		c.Replicas = len(voters)
		c.Voters = voters
		c.PreviousVoters = previous
	}
}

func TestVotersChangeInTwoRolloutsWithoutAGap(t *testing.T) {
	eachSeed(t, 5, func(w *world) string {
		change := changes[w.rand.IntN(len(changes))]
		from := change[0]
		to := change[1]
		w.elect(from...)
		for i, step := range []struct {
			nodes, but []string
			flags      func(*Config)
		}{{to, from, voting(to, from)}, {from, nil, voting(to, from)}, {from, to, nil}, {to, nil, voting(to, nil)}} {
			for _, j := range w.rand.Perm(5) {
				if !slices.Contains(step.nodes, five[j]) || slices.Contains(step.but, five[j]) {
					continue
				}
				if gap := w.roll(w.nodes[j], step.flags); gap > handoverGap || w.broken != "" {
					return fmt.Sprintf("%v to %v, step %d, %s: no holder for %v. %s", from, to, i, five[j], gap, w.broken)
				}
				for _, n := range w.nodes {
					if n.m != nil && len(n.m.Problems()) > 0 {
						return fmt.Sprintf("%v to %v, step %d: %s reports %q", from, to, i, n.cfg.ID, n.m.Problems())
					}
				}
			}
		}
		return w.staysWithOne()
	})
}

// Each start moves a member on with some chance: in the first rollout, in the second, or in the reversal of the first.
func TestNeverTwoHoldersWhileVotersChange(t *testing.T) {
	for rollout := range 3 {
		eachSeed(t, 5, func(w *world) string {
			change := changes[w.rand.IntN(len(changes))]
			if w.rand.IntN(2) == 0 {
				slices.Reverse(change[:])
			}
			from := change[0]
			to := change[1]
			lists := [][2][2][]string{{{from}, {to, from}}, {{to, from}, {to}}, {{to, from}, {from, to}}}[rollout]
			w.nodes = slices.DeleteFunc(w.nodes, func(n *node) bool { return !slices.Contains(slices.Concat(from, to), n.cfg.ID) })
			step := map[*node]int{}
			w.starts = func(n *node) {
				if w.rand.IntN(2) == 0 || (n.life > 1 && min(len(from), len(to)) == 1) {
					step[n] = 1
				}
				if !slices.Contains(slices.Concat(lists[step[n]][:]...), n.cfg.ID) {
					step[n] = 1 - step[n]
				}
				voting(lists[step[n]][0], lists[step[n]][1])(&n.cfg)
			}
			return chaos(w)
		})
	}
}

func TestARestartRemembersThatTheVotersHaveChanged(t *testing.T) {
	w := newWorld(1, 5, []string{vip}, Profiles["default"])
	w.elect(three...)
	flags := voting([]string{"n1", "n4", "n5"}, three)
	for _, j := range []int{3, 4, 0, 1, 2} {
		w.roll(w.nodes[j], flags)
	}
	w.roll(w.nodes[1], nil)
	w.roll(w.nodes[2], nil)
	for _, j := range []int{3, 4, 0} {
		if gap := w.roll(w.nodes[j], flags); gap > handoverGap {
			t.Fatalf("no holder for %v after the restart of %s", gap, five[j])
		}
	}
}

func TestAPreviousVoterThatNeverAnswersIsAProblem(t *testing.T) {
	w := newWorld(1, 5, []string{vip}, Profiles["default"])
	for _, j := range []int{0, 1, 3} {
		voting([]string{"n1", "n2", "n4"}, three)(&w.nodes[j].cfg)
		w.nodes[j].start()
	}
	w.run(2 * discoveryTime)
	if got := w.nodes[0].m.Problems(); len(got) != 1 || !strings.Contains(got[0], "n3: is in --previous-members and does not answer") {
		t.Errorf("the problems are %q", got)
	}
}

func TestAVoterThatDropsItsListOfVotersUndoesNoChange(t *testing.T) {
	w := newWorld(1, 3, []string{vip}, Profiles["default"])
	w.elect("n1")
	for _, j := range []int{1, 2, 0} {
		w.roll(w.nodes[j], voting(three, []string{"n1"}))
	}
	n := w.nodes[0]
	w.roll(n, nil)
	n.cfg.Voters, n.cfg.PreviousVoters = nil, nil
	n.start()
	if w.run(time.Second); len(w.holders(vip)) != 1 {
		t.Errorf("the VIP has no holder\n%s", w.report())
	}
}
