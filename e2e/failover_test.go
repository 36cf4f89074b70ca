package e2e

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
)

// fault is something that happens to the gateways while traffic flows.
type fault struct {
	name string
	// do strikes and says after which the VIP must be held by one of the nodes given.
	do func(w *world, holder int) (successors []int)
	// repair undoes it; nil: there is nothing to undo.
	repair func(w *world, holder int)
	// from which nodes there is traffic that must go on; nil: all but the holder's.
	from func(w *world, holder int) []int
	two  bool // needs two networks
}

func everyNode(w *world, _ int) []int { return []int{1, 2, 3} }

var faults = []fault{
	{
		name: "power cut of the holder's node",
		do: func(w *world, holder int) []int {
			_, err := w.PowerCut(holder)
			w.must(err)
			return w.Others(holder)
		},
		repair: func(w *world, holder int) {
			w.noLeak()
			w.must(w.Reboot(holder))
			w.startAfterBoot(holder)
		},
	},
	{
		name: "gateway killed",
		do: func(w *world, holder int) []int {
			w.must(w.gateway(holder).Kill())
			return w.Others(holder)
		},
		repair: func(w *world, holder int) { w.restartGateway(holder) },
		from:   everyNode,
	},
	{
		name: "gateway stopped by SIGSTOP",
		do: func(w *world, holder int) []int {
			w.must(w.gateway(holder).Pause())
			return w.Others(holder)
		},
		repair: func(w *world, holder int) { w.must(w.gateway(holder).Continue()) },
		from:   everyNode,
	},
	{
		name: "gateway ended by SIGTERM",
		do: func(w *world, holder int) []int {
			w.must(w.gateway(holder).Stop())
			return w.Others(holder)
		},
		repair: func(w *world, holder int) { w.restartGateway(holder) },
		from:   everyNode,
	},
	{
		name: "gossip of the holder cut",
		do: func(w *world, holder int) []int {
			w.must(w.CutGossip(holder))
			return w.Others(holder)
		},
		repair: func(w *world, holder int) { w.must(w.Heal()) },
		from:   everyNode,
	},
	{
		name: "outside link of the holder cut",
		do: func(w *world, holder int) []int {
			w.must(w.CutOutside(holder))
			return w.Others(holder)
		},
		repair: func(w *world, holder int) { w.must(w.Heal()) },
		from: func(w *world, holder int) []int {
			if w.Options.Cilium.HostRouting() { // Cilium drops a packet whose next hop does not answer
				return w.Others(holder)
			}
			return everyNode(w, holder)
		},
		two: true,
	},
	{
		name: "another MAC on the holder's interface",
		do: func(w *world, holder int) []int {
			w.changeMAC(holder, lab.SpareMAC(holder))
			return w.Options.GatewayNodes
		},
		repair: func(w *world, holder int) { w.changeMAC(holder, lab.NodeMAC(holder)) },
		from:   everyNode,
	},
	{
		name: "partition, the holder alone",
		do: func(w *world, holder int) []int {
			w.must(w.Partition([]int{holder}, w.Others(holder)))
			return w.Others(holder)
		},
		repair: func(w *world, holder int) { w.must(w.Heal()) },
	},
	{
		name: "partition, the holder with one other",
		do: func(w *world, holder int) []int {
			rest := w.Others(holder)
			w.must(w.Partition([]int{holder, rest[0]}, rest[1:]))
			return []int{holder}
		},
		repair: func(w *world, holder int) { w.must(w.Heal()) },
		from:   func(w *world, holder int) []int { return []int{holder, w.Others(holder)[0]} },
	},
	{
		name: "everyone isolated, then healed",
		do: func(w *world, holder int) []int {
			w.must(w.Isolate())
			w.await(func() error {
				for _, j := range w.Options.GatewayNodes {
					if s := w.status(lab.Gateway, j); len(s.VIPs) == 0 || slices.ContainsFunc(s.VIPs, func(v status.VIP) bool { return v.Held }) {
						return errors.New("somebody holds without a quorum")
					}
				}
				return nil
			})
			w.must(w.Heal())
			return []int{1, 2, 3}
		},
		from: everyNode,
	},
	{
		name: "all gateways restarted at once",
		do: func(w *world, holder int) []int {
			var errs []error
			for _, j := range w.Options.GatewayNodes {
				errs = append(errs, w.gateway(j).Kill())
			}
			w.must(errors.Join(errs...))
			for _, j := range w.Options.GatewayNodes {
				_, err := w.StartGateway(j)
				w.must(err)
			}
			return []int{1, 2, 3}
		},
		from: everyNode,
	},
}

// changeMAC gives a node another MAC, and waits until that is announced for the VIP, or another node holds it.
func (w *world) changeMAC(j int, hw net.HardwareAddr) {
	w.t.Helper()
	before := len(w.arp.Utterances(theVIP))
	w.must(w.SetMAC(j, hw))
	w.await(func() error {
		announced := func(u lab.Utterance) bool { return u.Announced && u.MAC == hw.String() }
		if slices.ContainsFunc(w.arp.Utterances(theVIP)[before:], announced) || w.holderOf(theVIP) != j {
			return nil
		}
		return fmt.Errorf("n%d does not announce %s", j, hw)
	})
}

func (w *world) gateway(j int) *lab.Program {
	w.t.Helper()
	p, err := w.Program(lab.Gateway, j)
	w.must(err)
	return p
}

func (w *world) restartGateway(j int) {
	w.t.Helper()
	_, err := w.StartGateway(j)
	w.must(err)
	w.await(w.ready(lab.Gateway, j))
}

// startAfterBoot starts the programs of a rebooted node. The lab has no CNI plugin that makes pods wait for the agent, so
// until then they answer the partner's retransmissions with RSTs from their own address.
func (w *world) startAfterBoot(j int) {
	w.t.Helper()
	hasRules := w.expectLeaksFrom(j)
	w.restartGateway(j)
	_, err := w.StartAgent(j)
	w.must(err)
	w.await(w.ready(lab.Agent, j))
	hasRules()
}

// TestTrafficGoesOnAfter one fault after the other, which all strike one lab.
func TestTrafficGoesOnAfter(t *testing.T) {
	t.Parallel()
	tried := variants(1, families)
	struckAll := startFor(t, lab.Options{GatewayArgs: hurried}, tried)
	struckAll.watchARP()
	for _, f := range variants(6, faults) {
		t.Run(f.name, func(t *testing.T) {
			w, sides := &world{Lab: struckAll.Lab, t: t, arp: struckAll.arp}, tried
			if f.two {
				sides = families[:1] // inside addresses are the lab's for IPv4
				w = startFor(t, lab.Options{TwoNetworks: true, GatewayArgs: hurried}, sides)
				w.watchARP()
			}
			w.allFollow()
			holder := w.holder()
			from := w.Others(holder)
			if f.from != nil {
				from = f.from(w, holder)
			}
			var all []*traffic
			for _, s := range sides {
				for _, j := range from {
					w.seenEventually(selected(j), s.partner, s.vip)
				}
				all = append(all, w.startTrafficAs(s.vip, s.partner, from...))
			}
			flowsAgain := func() {
				t.Helper()
				after := time.Now()
				for _, tr := range all {
					w.flowsAgain(tr, after)
				}
			}

			late := map[int]uint64{}
			for _, j := range w.Options.GatewayNodes {
				late[j] = w.late(j)
			}
			struck := time.Now()
			successors := f.do(w, holder)
			successor := w.awaitHolder(successors...)
			flowsAgain()
			t.Logf("n%d held, n%d took over; the echo of client 0 came back after %v", holder, successor, back(all[0], struck))

			if f.repair != nil {
				f.repair(w, holder)
				flowsAgain()
				switch now := w.holder(); {
				case now == successor:
				case w.late(successor) > late[successor]:
					t.Logf("n%d was too late to renew its lease, and n%d has the VIP", successor, now)
				default:
					t.Errorf("n%d took over from n%d when n%d came back: a holder is to stay", now, successor, holder)
				}
				w.seenEventually(selected(holder), partner, theVIP)
			}
			for _, tr := range all {
				w.stop(tr)
			}
			w.noLeak()
			w.oneHolder()
		})
	}
}

// allFollow waits until every gateway has the connections of each VIP that another holds.
func (w *world) allFollow() {
	w.t.Helper()
	w.await(func() error {
		for _, j := range w.Options.GatewayNodes {
			for _, v := range w.status(lab.Gateway, j).VIPs {
				if !v.Held && (v.Holder == "" || v.Replication == nil || !v.Replication.InSync) {
					return fmt.Errorf("n%d is not in step with %q, the holder of %s", j, v.Holder, v.Addr)
				}
			}
		}
		return nil
	})
}

// late is how often a gateway lost its lease because it did not run, or was not answered, in time:
// with the default timing a busy machine may do that.
func (w *world) late(j int) uint64 {
	w.t.Helper()
	moved := w.status(lab.Gateway, j).VIPs[0].Transitions
	return moved["nothing ran for a lease or more"] + moved["its lease ran out"]
}

func back(tr *traffic, since time.Time) time.Duration {
	d, _ := tr.echo[0].Report().NextReply(since)
	return d.Round(time.Millisecond)
}

// goesOn waits for an answer to what a stream sends from now on.
func (w *world) goesOn(s *lab.Stream) {
	w.t.Helper()
	after := time.Now()
	w.await(func() error {
		if _, ok := s.Report().NextReply(after); !ok || s.Broken() != nil {
			return fmt.Errorf("the stream has no answer, broken: %v", s.Broken())
		}
		return nil
	})
}

// A replica that was cut off never hears of the holder that came and went meanwhile.
func TestConnectionsSurviveAHolderThatTheNextOneMissed(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{})
	w.watchARP()
	first := w.holder()
	rest := w.Others(first)
	s, err := w.StartStream(selected(rest[0]), partner, time.Millisecond)
	w.must(err)
	w.goesOn(s)
	w.must(w.CutGossip(first))
	w.awaitHolder(rest...)
	w.goesOn(s)
	for _, j := range rest {
		w.must(w.gateway(j).Kill())
	}
	w.must(w.Heal())
	// It votes, and has nothing to hold by.
	_, err = w.StartGateway(rest[0], "--source", "dir:"+w.Manifests.Dir+"-gone", "--state-dir", t.TempDir())
	w.must(err)
	w.awaitHolder(first)
	w.goesOn(s)
	s.Stop()
	w.noLeak()
	w.oneHolder()
}

// A gateway whose kernel has no translation yet, after a reboot say, must not hold: it
// would let pods of other nodes out under its own address.
func TestAGatewayWithoutTranslationDoesNotHold(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{})
	for j := 1; j <= w.Options.Nodes; j++ {
		_, err := w.StartAgent(j)
		w.must(err)
		w.await(w.ready(lab.Agent, j))
	}
	for _, j := range []int{1, 2} { // a quorum, with nothing to translate by
		_, err := w.StartGateway(j, "--source", "dir:"+w.Manifests.Dir+"-gone")
		w.must(err)
	}
	for _, j := range []int{1, 2} {
		w.await(func() error {
			if v := w.status(lab.Gateway, j).VIPs[0]; len(v.Voters) != 2 || v.WhyIneligible == "" || v.Held {
				return fmt.Errorf("n%d hears %v, is barred by %q, holds: %t", j, v.Voters, v.WhyIneligible, v.Held)
			}
			return nil
		})
	}
	w.silent(selected(1))
	w.silent(selected(3))
	w.noLeak()
	_, err := w.StartGateway(3)
	w.must(err)
	if holder := w.awaitHolder(1, 2, 3); holder != 3 {
		t.Errorf("n%d holds, which has no translation", holder)
	}
	for j := 1; j <= w.Options.Nodes; j++ {
		w.seenEventually(selected(j), partner, theVIP)
	}
	w.noLeak()
}

// Two of three gateways cannot take the VIP, since another device has the name of the one for VIPs.
// Whichever wins the election, the one that can ends up with it, and packets pass.
func TestAGatewayThatCannotClaimLetsAnother(t *testing.T) {
	t.Parallel()
	repeats(t, "TestAGatewayWithoutTranslationDoesNotHold", "./gateway/holder TestALeaseApplierThatCannotClaimSaysSo")
	// A busy machine is to take no lease: who stands by would be right to claim then.
	w := newWorld(t, fourNodes)
	for _, j := range []int{1, 2} {
		_, err := w.Exec(lab.NodeName(j), "ip", "link", "add", "cnisally-held", "type", "bridge")
		w.must(err)
		_, err = w.StartGateway(j)
		w.must(err)
	}
	w.await(func() error { // both have had their turn
		for _, j := range []int{1, 2} {
			vips := w.status(lab.Gateway, j).VIPs
			if len(vips) == 0 || !strings.Contains(vips[0].WhyIneligible, "is not Sallyport's (kind bridge): rename it") {
				return fmt.Errorf("n%d does not say why it cannot hold: %+v", j, vips)
			}
		}
		return nil
	})
	_, err := w.StartGateway(3)
	w.must(err)
	_, err = w.StartAgent(4)
	w.must(err)
	w.await(w.ready(lab.Agent, 4))
	w.awaitHolder(3)
	w.seenEventually(selected(4), partner, theVIP)
	for _, j := range []int{1, 2} { // their pause is over
		w.await(func() error {
			if s := w.status(lab.Gateway, j).VIPs[0]; s.WhyIneligible != "" || !slices.Contains(s.Voters, lab.NodeName(3)) {
				return fmt.Errorf("n%d does not stand by: barred %q, hears %v", j, s.WhyIneligible, s.Voters)
			}
			return nil
		})
	}
	if holder := w.holder(); holder != 3 {
		t.Errorf("n%d holds: one that stands by again is no reason to move", holder)
	}
}
