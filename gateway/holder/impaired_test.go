package holder

import (
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
)

// inSync is a Mirror whose standbys have all connections.
type inSync struct{ Mirror }

func (inSync) Hurry(netip.Addr) {}

func (inSync) WhyNotReady(netip.Addr, string) string { return "" }

func TestAHolderRetreatsOnlyFromAFaultThatItFindsAgain(t *testing.T) {
	names, _, elected := group(t, election.Profiles[election.ForTests])
	log := slog.New(slog.DiscardHandler)
	fault := map[netip.Addr]cluster.Faults{one.Addr: cluster.Forwarding}
	o := &Owner{cfg: Config{Mirror: inSync{}}, watch: &watch{configured: []vip.VIP{one}, log: log}, impairedMoves: reconcile.New("retreat", log, nil)}
	// lookAsHolder is one run of the loop that retreats. A stall may have changed the holder since the last one.
	lookAsHolder := func() map[string][]string {
		holder := elected[names[0]].State(one.Addr).Holder
		for name, e := range elected {
			faults := cluster.Faults(0)
			if name == holder {
				o.electionLoop, faults = e, cluster.Forwarding
			}
			e.runOnLoop(func(now time.Duration) election.Ready { return e.machine.SetFaults(now, one.Addr.String(), faults) })
		}
		return o.confirmedImpairedMoves()
	}
	o.electionLoop = elected[names[0]]
	o.SetFaults(fault)
	o.confirmedImpairedMoves()

	asked := false
	o.cfg.Reassess = func() { asked = true }
	await.True(t, "the holder asks for another assessment", func() bool {
		if due := lookAsHolder(); len(due) > 0 {
			t.Fatalf("it retreats to %v from a fault that it found once", due)
		}
		return asked
	})
	o.SetFaults(nil)
	if due := lookAsHolder(); len(due) > 0 {
		t.Fatalf("it retreats to %v from a fault that has ended", due)
	}

	o.SetFaults(fault)
	o.cfg.Reassess = func() { o.SetFaults(fault) }
	await.True(t, "the holder retreats from a fault that lasts", func() bool { return len(lookAsHolder()) > 0 })

	o.handovers.begin(one.Addr)
	o.cfg.Reassess = func() { t.Error("it asks for an assessment during the handover") }
	lookAsHolder()
}

func TestAnImpairedSuccessorIsTheLastResort(t *testing.T) {
	type answers = map[string]election.Health
	sick := election.Health{Faults: cluster.Routing}
	for _, test := range []struct {
		name     string
		leaving  bool
		own      cluster.Faults
		accepted answers
		waited   time.Duration
		chosen   bool
	}{
		{"a healthy heir", false, 0, answers{"b": {Recovering: true}}, 0, true},
		{"the holder is healthy", false, 0, answers{"b": sick, "c": sick}, 9 * time.Second, false},
		{"another standby is healthy", false, cluster.Routing, answers{"b": sick, "c": {}}, 9 * time.Second, false},
		{"all share the fault", false, cluster.Routing, answers{"b": sick, "c": sick}, 0, true},
		{"a shutdown with only impaired standbys", true, 0, answers{"b": sick, "c": sick}, 0, true},
		{"a healthy standby may still answer", true, 0, answers{"b": sick}, offerEvery, false},
		{"the other standby does not answer", true, 0, answers{"b": sick}, time.Second, true},
		{"a healthy standby is catching up", true, 0, answers{"b": sick, "c": {}}, time.Second, false},
		{"a healthy standby never catches up", true, 0, answers{"b": sick, "c": {}}, 6 * time.Second, true},
	} {
		why := successorChoice{leaving: test.leaving}.whyTooImpaired("b", test.accepted, test.own, 3, test.waited, 10*time.Second)
		if (why == "") != test.chosen {
			t.Errorf("%s: chosen is %t: %s", test.name, why == "", why)
		}
	}
}
