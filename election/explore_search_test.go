package election

import (
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"time"
)

// The explorer runs real Machines through every schedule that has at most a given number of faults. Time moves in ticks
// of one heartbeat. Without a fault, each message arrives within its tick, in the order of sending. A fault is one of:
//
//   - A message is lost, or it is held back. One message at a time is held back, and it arrives in any later tick.
//   - Between two ticks, a link is cut, a node is cut off, or the network is repaired.
//   - A process is killed and starts again, with any of the scenario's flags. Its fence stays open.
//   - A process is paused until any later tick.
//   - A process gets one of the scenario's commands.
//
// Clock drift, jitter and duplicates are left to the random simulation.

// coarse has a lease of three ticks.
var coarse = Timing{Lease: 30 * time.Millisecond, Heartbeat: 10 * time.Millisecond, Spread: 10 * time.Millisecond}

// timeOf makes a tick a little longer than a heartbeat, because stagger adds a nanosecond.
func timeOf(tick int8) time.Duration { return time.Duration(tick) * (coarse.Heartbeat + 10) }

// scenario is a group, and what may happen to it.
type scenario struct {
	flags    []Config
	nodes    [][]int8 // for each node, the indexes of the flags that it may start with; it begins with the first
	commands []*command
	// prepare leads to the state in which the faults begin. With nil, they begin when the nodes start.
	prepare func(x *explorer, s *state)
	ticks   int8 // how long the search goes on from there
	// overlap is for how many ticks two may hold after the last fault, on a whole network. With 0, two never may.
	overlap int8
	forgets bool // no process gets the Memory of the one before, as when a pod moves to another node
	weaken  func(*Machine)
}

func (sc *scenario) size() int8 { return int8(len(sc.nodes)) }

type state struct {
	hosts
	flights []flight
}

// hosts is the comparable part of a state.
type hosts struct {
	process [5]*process
	fence   [5]time.Duration
	held    flight
	paused  [5]bool
	cut     [5][5]bool
	tick    int8
	overlap int8
}

type explorer struct {
	scenario
	end     int8
	visited map[uint64]int8 // by state, the most faults that were left there
	trace   []string        // of a counterexample, backwards

	seed      maphash.Seed
	buffer    []byte
	processes map[uint64]*process
	messages  map[uint64]*Message
	memories  map[uint64]*Memory
	live      [5]struct {
		process *process
		machine *Machine
	}
}

// explore returns the number of states, and a schedule that leads to two holders if there is one.
func explore(sc scenario, faults int8) (states int, counterexample string) {
	x := &explorer{
		scenario: sc, seed: maphash.MakeSeed(), visited: map[uint64]int8{},
		processes: map[uint64]*process{}, messages: map[uint64]*Message{}, memories: map[uint64]*Memory{},
	}
	s := state{hosts: hosts{tick: 1}}
	for n := range x.size() {
		x.start(&s, n, sc.nodes[n][0])
	}
	if sc.prepare != nil {
		sc.prepare(x, &s)
	}
	x.end = s.tick + sc.ticks
	for allowed := range faults + 1 { // finds the simplest counterexample
		if x.search(s, allowed) {
			break
		}
	}
	slices.Reverse(x.trace)
	return len(x.visited), strings.Join(x.trace, "\n")
}

func (x *explorer) start(s *state, n, flags int8) {
	b := boot{node: n, flags: flags, life: 1, tick: s.tick, earlier: &Memory{}}
	if p := s.process[n]; p != nil {
		b.life = p.boot.life + 1
		b.earlier = p.memory
	}
	s.process[n] = intern(x, x.processes, b, &process{boot: b, results: map[input]*result{}})
	s.paused[n] = false
	x.call(s, n, input{})
}

func (x *explorer) call(s *state, n int8, in input) {
	if s.paused[n] {
		return
	}
	in.tick = s.tick
	r := x.result(s.process[n], in)
	s.process[n] = r.process
	for _, l := range r.leases {
		s.fence[n] = l.Until
	}
	s.flights = slices.Clip(s.flights)
	for _, f := range r.send {
		if !s.cut[f.from][f.to] && !s.paused[f.to] {
			s.flights = append(s.flights, f)
		}
	}
}

// proceed takes the one step that needs no fault.
func (x *explorer) proceed(s *state) {
	if len(s.flights) > 0 {
		f := s.flights[0]
		s.flights = s.flights[1:]
		x.call(s, f.to, input{message: f.message})
		return
	}
	if s.overlap++; s.holders() < 2 || s.cut != [5][5]bool{} || s.paused != [5]bool{} {
		s.overlap = 0
	}
	s.tick++
	for n := range x.size() {
		if s.fence[n] <= timeOf(s.tick) {
			s.fence[n] = 0
		}
		x.call(s, n, input{})
	}
}

// pass lets ticks pass without a fault.
func (x *explorer) pass(s *state, ticks int8) {
	for end := s.tick + ticks; s.tick < end || len(s.flights) > 0; {
		x.proceed(s)
	}
}

func (s *state) holders() (n int) {
	for _, until := range s.fence {
		if until > timeOf(s.tick) {
			n++
		}
	}
	return n
}

func (s *state) sever(a int8, others ...int8) {
	for _, b := range others {
		s.cut[a][b] = true
		s.cut[b][a] = true
	}
}

// search reports whether two holders can follow from the state.
func (x *explorer) search(s state, faults int8) bool {
	if s.holders() > 1 && s.overlap >= x.overlap {
		x.trace = append(x.trace, fmt.Sprintf("tick %d: two holders, the fences close at %v", s.tick, s.fence[:x.size()]))
		return true
	}
	if len(s.flights) == 0 {
		key := maphash.Comparable(x.seed, s.hosts)
		if left, seen := x.visited[key]; (seen && left >= faults) || s.tick == x.end {
			return false
		}
		x.visited[key] = faults
	}
	next := s
	x.proceed(&next)
	return x.search(next, faults) || x.searchRecoveries(s, faults) || (faults > 0 && x.searchFaults(s, faults-1))
}

// try searches on after an event, and adds the event to the trace of a counterexample.
func (x *explorer) try(s state, faults int8, event func(*state), format string, args ...any) bool {
	s.overlap = 0
	event(&s)
	found := x.search(s, faults)
	if found {
		x.trace = append(x.trace, fmt.Sprintf("tick %d: ", s.tick)+fmt.Sprintf(format, args...))
	}
	return found
}

func (x *explorer) searchRecoveries(s state, faults int8) (found bool) {
	if len(s.flights) > 0 {
		return false
	}
	for n := range x.size() {
		found = found || (s.paused[n] && x.try(s, faults, func(s *state) { s.paused[n] = false }, "n%d continues", n+1))
	}
	arrive := func(s *state) {
		x.call(s, s.held.to, input{message: s.held.message})
		s.held = flight{}
	}
	return found || (s.held.message != nil && x.try(s, faults, arrive, "the message that was held back arrives"))
}

func (x *explorer) searchFaults(s state, faults int8) (found bool) {
	try := func(event func(*state), format string, args ...any) {
		found = found || x.try(s, faults, event, format, args...)
	}
	if len(s.flights) > 0 {
		f := s.flights[0]
		s.flights = s.flights[1:]
		try(func(*state) {}, "lost, n%d to n%d: %+v", f.from+1, f.to+1, f.message.Entries)
		if s.held.message == nil {
			try(func(s *state) { s.held = f }, "held back, n%d to n%d: %+v", f.from+1, f.to+1, f.message.Entries)
		}
		return found
	}
	try(func(s *state) { s.cut = [5][5]bool{} }, "the network is mended")
	for n := range x.size() {
		try(func(s *state) { s.sever(n, 0, 1, 2, 3, 4) }, "n%d is cut off", n+1)
		for other := range n {
			try(func(s *state) { s.sever(n, other) }, "the link between n%d and n%d is cut", other+1, n+1)
		}
		for _, flags := range x.nodes[n] {
			if len(x.flags[s.process[n].boot.flags].PreviousVoters) > 0 && flags == 0 {
				continue // a change of the voters is undone by its reversal, not by the flags before it
			}
			try(func(s *state) { x.start(s, n, flags) }, "n%d restarts with flags %d", n+1, flags)
		}
		try(func(s *state) { s.paused[n] = true }, "n%d is paused", n+1)
		for _, c := range x.commands {
			try(func(s *state) { x.call(s, n, input{command: c}) }, "n%d: %s", n+1, c.name)
		}
	}
	return found
}
