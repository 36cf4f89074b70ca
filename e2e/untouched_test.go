package e2e

// The tests TestUntouched… are differential. They build two equal labs, the twins, and run Sallyport in only one. A
// bystander is a connection that no route selects: of a host, of a pod, or of a container that the cluster does not know.
// A seed draws bystanders, and what other software on their node does to them. Both ends and the node must then observe
// the same in both labs, before and after Sallyport has swept conntrack.

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

// reserved is what Sallyport's flags reserve on a node.
type reserved struct {
	mask   uint32
	zone   int
	values []uint32 // of the mask that are in use
}

var reservedByDefault = reserved{mask: 0x1f00, zone: 51}

// reservations are the only excuses for a difference. Each has its sentence in docs/reference/node.md.
var reservations = []struct {
	sentence string
	covers   func(reserved, bystander) bool
}{
	{
		"Other software must not set the fwmark bits 0x1f00.",
		func(r reserved, b bystander) bool { return b.fwmark&r.mask != 0 },
	},
	{
		"Other software must not set the ct mark bits 0x1f00 to one of Sallyport's values on a connection that Sallyport could have marked.",
		func(r reserved, b bystander) bool {
			return slices.Contains(r.values, b.ctMark&r.mask) && (b.from == selected(b.node) || b.resemblesCallback())
		},
	},
	{
		"Other software must not use conntrack zone 51 on a gateway's node.",
		func(r reserved, b bystander) bool { return b.zone == r.zone && b.node != twinAgentNode },
	},
}

// excuse returns the sentence that allows a bystander to differ, or "".
func (r reserved) excuse(b bystander) string {
	for _, reservation := range reservations {
		if reservation.covers(r, b) {
			return reservation.sentence
		}
	}
	return ""
}

func TestUntouchedExceptionsAreInTheManual(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(installPage)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range reservations {
		if !strings.Contains(string(page), r.sentence) {
			t.Errorf("%s lacks the sentence %q", installPage, r.sentence)
		}
	}
	if listed := strings.Count(string(page), "Other software must not"); listed != len(reservations) {
		t.Errorf("%s has %d exceptions, and the suite has %d", installPage, listed, len(reservations))
	}
}

func TestUntouchedBystanders(t *testing.T) {
	t.Parallel()
	compareBystanders(t, reservedByDefault, lab.Options{})
}

// The manual's remedy for a conflict is to move Sallyport's bits and zone. The default ones then excuse nothing.
func TestUntouchedAfterTheRemedy(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-all AREA=labs")
	}
	t.Parallel()
	compareBystanders(t, reserved{mask: 0xf8, zone: 52}, lab.Options{
		AgentArgs:   []string{"--mark-mask=0xf8"},
		GatewayArgs: []string{"--mark-mask=0xf8", "--conntrack-zone=52"},
	})
}

func compareBystanders(t *testing.T, r reserved, o lab.Options) {
	tw := newTwins(t, o)
	tw.onNodes(furnishNode)
	for _, w := range tw.both() {
		w.must(unlimitICMP(w.Lab, lab.PartnerHost))
	}
	tw.begin()
	tw.editRoutes(func() { r.values = append(tw.marksInUse(), r.mask) })
	outcomes := map[string]int{}
	all := seeds(t)
	if testing.Short() && os.Getenv(seedsVariable) == "" {
		all = all[:len(upkeeps)]
	}
	for _, seed := range all {
		t.Log("seed", seed) // checks ends a run that is silent for long
		if tw.compare(seed, drawScene(seed, r), r, outcomes); t.Failed() {
			t.Fatalf("to repeat: %s=%d go test -run '^%s$' ./e2e", seedsVariable, seed, t.Name())
		}
	}
	for outcome, count := range outcomes {
		t.Logf("%d bystanders: %s", count, outcome)
	}
}

// excusedPatience limits the wait for a bystander that may be dropped. No verdict depends on it.
const excusedPatience = 100 * time.Millisecond

// compare plays a scene in both labs, and counts the outcomes.
func (tw twins) compare(seed uint64, s scene, r reserved, outcomes map[string]int) {
	t := tw.with.t
	tw.onNodes(s.apply)
	for _, w := range tw.both() {
		w.must(forgetFloating(w.Lab, lab.Router))
	}
	var plain, with []*visit
	for _, b := range s.bystanders {
		patience := await.Limit
		if r.excuse(b) != "" {
			patience = excusedPatience
		}
		plain = append(plain, &visit{bystander: b, lab: tw.plain.Lab, patience: await.Limit})
		with = append(with, &visit{bystander: b, lab: tw.with.Lab, patience: patience})
	}
	everyVisit := func(step func(*visit)) {
		var all sync.WaitGroup
		for _, v := range slices.Concat(plain, with) {
			all.Go(func() { step(v) })
		}
		all.Wait()
	}
	roles := tw.roles()
	everyVisit((*visit).begin)
	noteConntrack(tw.plain, plain)
	noteConntrack(tw.with, with)

	upkeep := upkeeps[seed%uint64(len(upkeeps))]
	tw.editRoutes()
	upkeep.do(tw)
	tw.awaitSteering()

	everyVisit(func(v *visit) { v.resume("a route edit and " + upkeep.name) })
	noteConntrack(tw.plain, plain)
	noteConntrack(tw.with, with)
	noteFwmarks(tw.plain, plain)
	noteFwmarks(tw.with, with)
	everyVisit((*visit).close)

	for i, b := range s.bystanders {
		switch same := slices.Equal(plain[i].notes, with[i].notes); {
		case plain[i].failed:
			t.Errorf("seed %d: %s fails without Sallyport: %q", seed, b, plain[i].notes)
		case r.excuse(b) != "":
			outcomes[fmt.Sprintf("%s Same: %t", r.excuse(b), same)]++
		case same:
			outcomes["the same"]++
		default:
			t.Errorf("seed %d: Sallyport disturbs a bystander on %s: %s\n%s", seed, roles[b.node], b, twinDiff(plain[i].notes, with[i].notes))
		}
	}
	if err := tw.sameHosts(); err != nil {
		t.Errorf("seed %d: %v", seed, err)
	}
	for _, j := range tw.with.ClusterNodes() {
		if leaks := tw.with.status(lab.Agent, j).WrongSources; len(leaks) > 0 {
			t.Errorf("seed %d: the agent of n%d reports a leak: %+v", seed, j, leaks)
		}
	}
	tw.onNodes(s.remove)
}
