package election

import (
	"slices"
	"strings"
	"testing"
	"time"
)

var (
	three = []string{"n1", "n2", "n3"}
	five  = []string{"n1", "n2", "n3", "n4", "n5"}
)

// eachSeed runs a story in a tenth of the simulation's seeds. The story returns what went wrong.
func eachSeed(t *testing.T, nodes int, story func(w *world) string) {
	t.Helper()
	for seed := uint64(1); seed <= uint64(*seedsFlag)/10; seed++ {
		w := newWorld(seed, nodes, []string{vip}, Profiles["default"])
		if wrong := story(w); wrong != "" {
			t.Fatalf("seed %d: %s\n%s", seed, wrong, w.report())
		}
	}
}

// startWith starts the node, or restarts it, with named voters.
func (n *node) startWith(voters ...string) {
	n.kill(true)
	n.cfg.Voters = voters
	n.cfg.Replicas = len(voters)
	n.start()
}

// elect starts the first nodes as a group, and returns its holder.
func (w *world) elect(voters ...string) *node {
	for _, n := range w.nodes[:len(voters)] {
		n.startWith(voters...)
	}
	for len(w.holders(vip)) == 0 {
		w.run(w.timing.Lease)
	}
	w.run(w.timing.Lease + w.upTo(w.timing.Lease))
	return w.holders(vip)[0]
}

// split cuts some nodes off from all others.
func (w *world) split(side ...*node) {
	for _, a := range side {
		for _, b := range w.nodes {
			w.cut[[2]string{a.cfg.ID, b.cfg.ID}] = !slices.Contains(side, b)
			w.cut[[2]string{b.cfg.ID, a.cfg.ID}] = !slices.Contains(side, b)
		}
	}
}

// tolerate lets d pass, in which there may be several holders.
func (w *world) tolerate(d time.Duration) {
	w.lenient = true
	w.run(d)
	w.lenient = false
}

// staysWithOne returns what is wrong unless one node holds, and goes on holding.
func (w *world) staysWithOne() string {
	gains := w.gains
	w.check(vip)
	w.run(10 * w.timing.Lease)
	if w.broken == "" && (len(w.holders(vip)) != 1 || w.gains != gains) {
		return "the VIP has no steady holder"
	}
	return w.broken
}

func TestNobodyStandsAgainstASurvivorWithOtherVoters(t *testing.T) {
	eachSeed(t, 3, func(w *world) string {
		w.elect("n1")
		w.nodes[1].startWith(three...)
		w.nodes[2].startWith(three...)
		if wrong := w.staysWithOne(); wrong != "" {
			return wrong
		}
		if got := strings.Join(w.nodes[1].m.Problems(), "\n"); !strings.Contains(got, "is held by member n1") {
			return "n2 reports only: " + got
		}
		w.nodes[0].kill(false)
		w.run(3 * w.timing.Lease)
		return w.staysWithOne()
	})
}

func TestMembersThatHearEachOtherKeepOneHolderWhateverTheirVoters(t *testing.T) {
	eachSeed(t, 5, func(w *world) string {
		w.split(w.nodes[:1+w.rand.IntN(3)]...)
		for _, n := range w.nodes {
			n.startWith(slices.DeleteFunc(slices.Clone(five), func(id string) bool { return id != n.cfg.ID && w.rand.IntN(3) > 0 })...)
		}
		w.tolerate(5 * w.timing.Lease)
		clear(w.cut)
		w.tolerate(2 * w.timing.Heartbeat)
		if w.check(vip); w.broken != "" {
			return w.broken
		}
		w.tolerate(10 * w.timing.Lease)
		w.run(10 * w.timing.Lease)
		return w.broken
	})
}

func TestAHolderYieldsToARivalThatDoesNotListen(t *testing.T) {
	eachSeed(t, 4, func(w *world) string {
		w.elect(three...)
		deaf := w.nodes[3]
		w.lost = func(_ string, to *node, _ Message) bool { return to == deaf }
		deaf.startWith("n4")
		w.tolerate(4 * w.timing.Lease)
		return w.staysWithOne()
	})
}

// The holder's virtual machine is paused with its clock, and what is sent to it meanwhile is lost.
func TestAHolderWhoseClockStoodStillLetsGoWithinAHeartbeat(t *testing.T) {
	eachSeed(t, 3, func(w *world) string {
		n := w.elect(three...)
		fence := n.fence
		clock := n.clock()
		n.pause()
		n.fence = nil
		w.run(2*w.timing.Lease + w.upTo(w.timing.Lease))
		successor := w.holders(vip)[0]
		announced := false
		w.did = func(by *node, r Ready) { announced = announced || (by == successor && len(r.Announce) > 0) }
		n.fence = fence
		n.base = w.now
		n.local = clock
		n.backlog = nil
		n.resume()
		w.tolerate(w.timing.Heartbeat + 2*time.Millisecond)
		if wrong := w.staysWithOne(); wrong != "" || announced {
			return wrong
		}
		return "the successor did not announce the VIP again"
	})
}

func TestReplayedMessagesDeposeNoHolder(t *testing.T) {
	b := newBench(t)
	term := b.elect()
	for range 50 {
		b.pass(10 * time.Millisecond)
		b.say("n2", 1, Entry{Kind: Ack, Term: term, Sent: b.now, For: 1})
		b.say("n3", 7, Entry{Kind: Heartbeat, Term: term + 9, Sent: b.now},
			Entry{Kind: Refuse, Sent: b.now, Wait: 1, For: 2, Objector: "n3"}, Entry{Kind: Refuse, Sent: 1, Wait: 1, For: 1, Objector: "n3"})
	}
	if got := b.m.Status()[0]; got.Role != Holder {
		t.Errorf("after a replay it is %+v", got)
	}
}

// The voters refuse a holder whose clock stood still, so it bids for a newer term.
func TestAHolderThatBidsAgainStillShowsItselfToARival(t *testing.T) {
	b := newBench(t)
	term := b.elect()
	b.say("n2", 1, Entry{Kind: Refuse, Term: term + 1, Sent: b.now, For: 1})
	if got := b.say("n3", 1, Entry{Kind: Heartbeat, Term: term + 1, Sent: 1}); !strings.Contains(got, "heartbeat") {
		t.Errorf("it sends no heartbeat, only %q", got)
	}
}

func TestASoleVoterLetsGoWhileItsNameIsTaken(t *testing.T) {
	w := newWorld(1, 1, []string{vip}, Profiles["default"])
	w.elect("n1").m.NameTaken()
	if w.run(w.timing.Lease / 2); len(w.holders(vip)) != 0 {
		t.Error("it holds beside its namesake")
	}
	if w.run(3 * w.timing.Lease); len(w.holders(vip)) != 1 {
		t.Error("it does not hold although its namesake has gone")
	}
}
