package election

import (
	"flag"
	"maps"
	"slices"
	"testing"
	"time"
)

var faultsFlag = flag.Int("faults", 1, "number of faults in each schedule of the exhaustive search")

func named(voters ...string) Config {
	return Config{Replicas: len(voters), Voters: voters, Timing: coarse}
}

var (
	offer    = &command{"offers the VIP", func(m *Machine, now time.Duration) Ready { return m.Offer(now, vip) }}
	leave    = &command{"leaves", func(m *Machine, now time.Duration) Ready { return m.ResignAll(now, "stopped") }}
	runAlone = &command{"is told to run alone", func(m *Machine, now time.Duration) Ready {
		m.started = -discoveryTime
		_ = m.RunAlone()
		return m.Tick(now)
	}}
	handToN2 = &command{"hands the VIP to n2", func(m *Machine, now time.Duration) Ready {
		r, _ := m.HandOver(now, vip, "n2")
		return r
	}}
)

// elected waits for the first holder. That is n3, if it may hold.
func elected(x *explorer, s *state) {
	for s.holders() == 0 {
		x.pass(s, 1)
	}
	x.pass(s, 1)
}

// onOneVote leaves n3 with only the promises of n2.
func onOneVote(x *explorer, s *state) {
	elected(x, s)
	s.sever(2, 0)
	x.pass(s, 10)
}

// twoTimings has leases of eight ticks and of three.
var twoTimings = []Config{
	{Replicas: 3, Voters: three, Timing: Timing{Lease: 80 * time.Millisecond, Heartbeat: 20 * time.Millisecond, Spread: coarse.Spread}},
	{Replicas: 3, Voters: three, Timing: coarse, LongestPreviousLease: 80 * time.Millisecond},
}

// adapting has a lease of three to eight ticks, and a fixed one.
var adapting = []Config{{Replicas: 3, Voters: three, Timing: coarse, LongestLease: 80 * time.Millisecond}, named(three...)}

// n1Is restarts n1 with other flags, after the election.
func n1Is(flags int8) func(*explorer, *state) {
	return func(x *explorer, s *state) {
		elected(x, s)
		x.start(s, 0, flags)
		onOneVote(x, s)
	}
}

// changing has the flags before a change of the voters, during it, after it, and during its reversal.
func changing(from, to []string) []Config {
	flags := []Config{named(from...), named(to...), named(to...), named(from...)}
	flags[1].PreviousVoters = from
	flags[3].PreviousVoters = to
	return flags
}

// apart cuts the first two nodes off from the others, after the election.
func apart(x *explorer, s *state) {
	elected(x, s)
	s.sever(0, 2, 3, 4)
	s.sever(1, 2, 3, 4)
}

var alike = [][]int8{{0}, {0}, {0}}

var scenarios = map[string]scenario{
	"start":    {flags: []Config{named(three...)}, nodes: alike, ticks: 10},
	"steady":   {flags: []Config{named(three...)}, nodes: alike, prepare: elected, ticks: 9, commands: []*command{leave}},
	"one vote": {flags: []Config{named(three...)}, nodes: alike, prepare: onOneVote, ticks: 9},
	"handover": {flags: []Config{named(three...)}, nodes: alike, ticks: 7, prepare: func(x *explorer, s *state) {
		elected(x, s)
		x.call(s, 2, input{command: offer})
		x.pass(s, 0)
		x.call(s, 2, input{command: handToN2})
	}},
	"after running alone": {flags: []Config{named(three...)}, nodes: alike, ticks: 7, prepare: func(x *explorer, s *state) {
		s.paused = [5]bool{1: true, 2: true}
		s.flights = nil
		x.pass(s, 4)
		x.call(s, 0, input{command: runAlone})
		elected(x, s)
		x.start(s, 1, 0)
		x.start(s, 2, 0)
		x.pass(s, 4)
	}},
	"to a shorter timing":                 {flags: twoTimings, nodes: [][]int8{{0, 1}, {0, 1}, {0, 1}}, prepare: n1Is(1), ticks: 10},
	"to a shorter timing, without memory": {flags: twoTimings, nodes: [][]int8{{0, 1}, {0, 1}, {0}}, prepare: n1Is(1), ticks: 10, forgets: true},
	"to a longer timing":                  {flags: twoTimings, nodes: [][]int8{{1, 0}, {1, 0}, {0, 1}}, prepare: elected, ticks: 10},
	"1 to 3":                              {flags: changing(three[:1], three), nodes: [][]int8{{0, 1}, {1}, {1}}, prepare: elected, ticks: 8},
	"3 to 1":                              {flags: changing(three, three[:1]), nodes: [][]int8{{1}, {1}, {0, 1}}, prepare: elected, ticks: 8},
	"1 to 3, reversed":                    {flags: changing(three[:1], three), nodes: [][]int8{{1, 3}, {1, 3}, {1, 3}}, prepare: elected, ticks: 8},
	"1 to 3, second rollout":              {flags: changing(three[:1], three), nodes: [][]int8{{1, 2}, {1, 2}, {2}}, prepare: elected, ticks: 8},
	"3 to 5":                              {flags: changing(three, five), nodes: [][]int8{{0, 1}, {0, 1}, {1}, {1}, {1}}, prepare: apart, ticks: 6},
	"5 to 3":                              {flags: changing(five, three), nodes: [][]int8{{1}, {1}, {0, 1}, {0, 1}, {0, 1}}, prepare: apart, ticks: 6},
	"auto":                                {flags: adapting, nodes: [][]int8{{0, 1}, {0, 1}, {0, 1}}, prepare: elected, ticks: 9},
	"auto, as the lease shrinks": {flags: adapting, nodes: [][]int8{{1}, {0, 1}, {0}}, ticks: 10, prepare: func(x *explorer, s *state) {
		s.sever(0, 1, 2)
		s.flights = nil
		elected(x, s)
		s.cut = [5][5]bool{}
	}},
	// A killed process leaves its fence open for a lease.
	"other voters": {flags: []Config{named(three...), named("n1")}, nodes: [][]int8{{1, 0}, {0}, {0}}, ticks: 9, overlap: 4, prepare: func(x *explorer, s *state) {
		s.sever(0, 1, 2)
		x.pass(s, 8)
		s.cut = [5][5]bool{}
	}},
}

func TestNoScheduleGivesTwoHolders(t *testing.T) {
	for _, name := range slices.Sorted(maps.Keys(scenarios)) {
		t.Run(name, func(t *testing.T) {
			states, counterexample := explore(scenarios[name], int8(*faultsFlag))
			t.Logf("%d states in %d ticks with up to %d faults", states, scenarios[name].ticks, *faultsFlag)
			if counterexample != "" {
				t.Errorf("counterexample:\n%s", counterexample)
			}
		})
	}
}

func TestEachSafeguardHasACounterexample(t *testing.T) {
	for _, without := range []struct {
		safeguard, scenario string
		weaken              func(*Machine)
	}{
		{"the quorum", "steady", func(m *Machine) { m.rules.quorum-- }},
		{"the promise", "one vote", func(m *Machine) { m.rules.promise = 0 }},
		{"the end of the lease", "steady", func(m *Machine) { m.rules.span = func(t Timing) time.Duration { return t.Lease + t.Heartbeat } }},
		{"the wait after a start", "one vote", func(m *Machine) { m.abstainEnds = 0 }},
		{"the stored promise", "to a shorter timing", func(m *Machine) { m.abstainEnds = m.started + m.rules.abstention }},
		{"the wait for unheard voters", "to a shorter timing, without memory", func(m *Machine) { m.cfg.LongestPreviousLease = 0 }},
		{"the voter's own lease", "to a longer timing", func(m *Machine) { m.rules.span = func(Timing) time.Duration { return m.cfg.Timing.Span() } }},
		{"the previous voters", "1 to 3", func(m *Machine) { m.cfg.PreviousVoters = nil }},
		{"the long wait after a start", "auto, as the lease shrinks", func(m *Machine) { m.abstainEnds = m.started + coarse.Lease }},
	} {
		t.Run(without.safeguard, func(t *testing.T) {
			sc := scenarios[without.scenario]
			sc.weaken = without.weaken
			_, counterexample := explore(sc, 2)
			if t.Log(counterexample); counterexample == "" {
				t.Error("no counterexample: the search does not see what this safeguard is for")
			}
		})
	}
}
