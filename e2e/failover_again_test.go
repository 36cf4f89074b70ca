package e2e

import (
	"fmt"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/election"
)

// TestWhatBeganInAnInterimIsKept: a holder is away for a while, and is elected again. What
// began meanwhile at the one between goes on, what ended meanwhile ends everywhere, be it
// that the first one heard of it or that it did not, and the one between is dead.
func TestWhatBeganInAnInterimIsKept(t *testing.T) {
	t.Parallel()
	repeats(t, "./datapath/flows TestWhatBeganInAnInterimIsKept", "TestConnectionsSurviveAHolderThatTheNextOneMissed")
	for _, way := range variants(2, []struct {
		name     string
		away     func(w *world, first int) error
		back     func(w *world, first int) error
		follows  bool // the first one follows the one between before it is elected again
		handOver bool
	}{
		{name: "stopped", away: stopped, back: continued},
		{name: "cut off, and handed over to", away: (*world).mute, back: (*world).unmute, follows: true, handOver: true},
		{name: "cut off", away: (*world).mute, back: (*world).unmute},
		{name: "stopped, and told before the crash", away: stopped, back: continued, follows: true},
	}) {
		t.Run(way.name, func(t *testing.T) {
			w := start(t, lab.Options{TwoNetworks: true, GatewayArgs: []string{"--timing", election.ForTests}})
			w.watchARP()
			first := w.holder()
			rest := w.Others(first)
			var before, meanwhile []*lab.Stream
			listen := func(streams *[]*lab.Stream) {
				t.Helper()
				for _, j := range w.Options.GatewayNodes {
					w.seenEventually(selected(j), partner, theVIP)
					s, err := w.StartListening(selected(j), partner)
					w.must(err)
					*streams = append(*streams, s)
				}
			}
			listen(&before)
			w.inStep(first, rest...)

			w.must(way.away(w, first))
			between := w.awaitHolder(rest...)
			third := others(rest, between)[0]
			for _, s := range before {
				w.goesOn(s)
			}
			listen(&meanwhile)
			ended := before[0]
			ended.Stop()
			w.gone(ended, between, third)
			w.inStep(between, third)
			if _, is := w.entry(ended, first); !is {
				t.Fatal("the first one knows what ended while it was away: nothing is tried")
			}

			switch {
			case way.handOver:
				w.must(way.back(w, first))
				w.inStep(between, first, third)
				out, err := w.handOver(between, "--to", lab.NodeName(first))
				if err != nil {
					t.Fatal(out)
				}
			case way.follows:
				w.must(way.back(w, first))
				w.inStep(between, first, third)
				w.must(w.CutOutside(third)) // votes, and does not stand
				w.must(w.gateway(between).Kill())
			default:
				w.must(w.CutOutside(third))
				w.must(w.gateway(between).Kill())
				w.must(way.back(w, first))
			}
			w.awaitHolder(first)
			w.must(w.Restore(third))
			live := slices.Concat(before[1:], meanwhile)
			for _, s := range live {
				w.goesOn(s)
			}
			w.gone(ended, first, third)
			w.inStep(first, third)
			if !way.handOver {
				w.restartGateway(between)
			}
			w.inStep(first, rest...)
			w.must(w.gateway(first).Kill())
			w.awaitHolder(rest...)
			for _, s := range live {
				w.goesOn(s)
				s.Stop()
			}
			w.noLeak()
			w.oneHolder()
		})
	}
}

func stopped(w *world, j int) error   { return w.gateway(j).Pause() }
func continued(w *world, j int) error { return w.gateway(j).Continue() }

func (w *world) mute(j int) error   { return w.CutGossip(j) }
func (w *world) unmute(_ int) error { return w.HealGossip() }

// entry of a stream on a node.
func (w *world) entry(s *lab.Stream, j int) (conntrack.Entry, bool) {
	w.t.Helper()
	for tuple, e := range w.kept(j) {
		if tuple.Src == s.Local().Addr() && tuple.SrcPort == s.Local().Port() {
			return e, true
		}
	}
	return conntrack.Entry{}, false
}

// gone waits until the nodes know of a stream no more.
func (w *world) gone(s *lab.Stream, nodes ...int) {
	w.t.Helper()
	for _, j := range nodes {
		w.await(func() error {
			if e, is := w.entry(s, j); is {
				return fmt.Errorf("n%d still has %s", j, e.Original)
			}
			return nil
		})
	}
}

// Gateways of a StatefulSet keep their names, and not their nodes: two that die together come back
// in each other's place, before anybody has missed them. What they carried goes on, all are followed
// again, and can take over.
func TestGatewaysMayChangePlaces(t *testing.T) {
	t.Parallel()
	repeats(t, "./election/gossip TestMembersChangePlacesAtOnce")
	for _, dies := range variants(1, []string{"the holder and a standby", "both standbys"}) {
		t.Run(dies, func(t *testing.T) {
			w := newWorld(t, lab.Options{GatewayArgs: slices.Concat(unhurried, []string{"--members", "gw-1,gw-2,gw-3"})})
			named := map[int]int{}
			start := func(j, n int) {
				t.Helper()
				_, err := w.StartGateway(j, "--name", fmt.Sprintf("gw-%d", n))
				w.must(err)
				named[j] = n
			}
			for j := 1; j <= w.Options.Nodes; j++ {
				start(j, j)
				_, err := w.StartAgent(j)
				w.must(err)
			}
			w.awaitReady()
			w.watchARP()
			first := w.holder()
			rest := w.Others(first)
			var streams []*lab.Stream
			for j := 1; j <= w.Options.Nodes; j++ {
				w.seenEventually(selected(j), partner, theVIP)
				s, err := w.StartListening(selected(j), partner)
				w.must(err)
				streams = append(streams, s)
			}
			w.inStep(first, rest...)
			whole := func() (holder int) {
				t.Helper()
				w.await(func() (err error) { // on a busy machine the VIP moves before the standbys are back
					if holder, err = w.held(w.Options.GatewayNodes); err != nil {
						return err
					}
					for _, j := range w.Options.GatewayNodes {
						s := w.status(lab.Gateway, j)
						if v := s.VIPs[0]; len(v.Voters) != 3 || v.Holder != fmt.Sprintf("gw-%d", named[holder]) || len(s.Problems) > 0 {
							return fmt.Errorf("n%d hears %v, takes %q for the holder, which is gw-%d: %v", j, v.Voters, v.Holder, named[holder], s.Problems)
						}
					}
					return nil
				})
				w.inStep(holder, w.Others(holder)...)
				for _, s := range streams {
					w.goesOn(s)
				}
				return holder
			}
			a, b := rest[0], rest[1]
			if dies == "the holder and a standby" {
				a = first
			}
			w.must(w.gateway(a).Kill())
			w.must(w.gateway(b).Kill())
			n, m := named[a], named[b]
			start(a, m)
			start(b, n)
			holder := whole()
			w.must(w.gateway(holder).Kill())
			w.awaitHolder(w.Others(holder)...)
			start(holder, named[holder])
			whole()
			for _, s := range streams {
				s.Stop()
			}
			w.noLeak()
			w.oneHolder()
		})
	}
}

// TestKeysRotateUnderWay as the chart does it: the new key is added, then used, then alone. Nobody
// is parted from anybody meanwhile, whoever has read the file first; in the end the old key
// opens nothing, and whoever has only the new one is followed by and follows the others.
func TestKeysRotateUnderWay(t *testing.T) {
	t.Parallel()
	repeats(t, "./election/gossip TestKeysRotateWithoutLosingAMessage", "./gateway/replication/stream TestKeysChangeWithoutALoss")
	old, fresh := lab.NewKey(), lab.NewKey()
	w := newWorld(t, lab.Options{GatewayArgs: unhurried})
	w.must(w.SetGossipKeys(old))
	w.begin()
	w.watchARP()
	holder := w.holder()
	rest := w.Others(holder)
	w.together(holder, rest...)
	term := w.status(lab.Gateway, holder).VIPs[0].Term
	tr := w.startTraffic(rest...)
	w.rotateKeys(func() { w.together(holder, rest...) }, []string{old, fresh}, []string{fresh, old}, []string{fresh})
	// Nobody but who has the new key itself tells that the others use it.
	w.must(w.gateway(rest[0]).Kill())
	w.restartGateway(rest[0])
	w.together(holder, rest...)
	if v := w.status(lab.Gateway, holder).VIPs[0]; !v.Held || v.Term != term {
		t.Errorf("n%d holds %t in term %d, it did in term %d: the rotation has cost an election", holder, v.Held, v.Term, term)
	}
	w.stop(tr)
	w.noLeak()
	w.oneHolder()
}

// together waits until the holder hears the others, and all of them say that they have all of its connections.
func (w *world) together(holder int, others ...int) {
	w.t.Helper()
	w.followed(others...)
	w.await(func() error {
		v := w.status(lab.Gateway, holder).VIPs[0]
		for _, j := range others {
			if !slices.Contains(v.Voters, lab.NodeName(j)) {
				return fmt.Errorf("n%d hears only %v", holder, v.Voters)
			}
		}
		if v.Replication == nil || len(v.Replication.Standbys) < len(others) {
			return fmt.Errorf("n%d has not all standbys", holder)
		}
		for _, s := range v.Replication.Standbys {
			if !s.InSync {
				return fmt.Errorf("%s is not in step", s.Name)
			}
		}
		return nil
	})
}
