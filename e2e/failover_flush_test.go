package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
)

func TestAStandbyFetchesFlushedConnectionsAgain(t *testing.T) {
	inAreaImpaired(t)
	w := newWorld(t, lab.Options{})
	w.begin()
	holder := w.holder()
	standby, other := otherGateways(holder)
	run := func(name string, args ...string) {
		_, err := w.Exec(lab.NodeName(standby), name, args...)
		w.must(err)
	}
	replication := func() *status.Replication { return w.status(lab.Gateway, holder).VIPs[0].Replication }
	reports := func(words string) bool {
		return strings.Contains(fmt.Sprint(w.status(lab.Gateway, standby).Problems), words)
	}
	for _, node := range []int{standby, other} { // a deletion for the node's own pod is routine, and any other is damage
		stream, err := w.StartStream(selected(node), partner, 100*time.Millisecond)
		w.must(err)
		defer stream.Stop()
		w.inStep(holder, standby)
		run("conntrack", "-F")
		if len(w.inStep(holder, standby)) == 0 {
			t.Fatal("the holder has no connection")
		}
	}

	began := time.Now()
	before := replication().Snapshots
	await.True(t, "both gateways know that the standby keeps losing its entries", func() bool {
		run("conntrack", "-F")
		r := replication()
		inSync := slices.ContainsFunc(r.Standbys, func(s status.Standby) bool { return s.Name == lab.NodeName(standby) && s.InSync })
		return r.Snapshots >= before+2 && !inSync && reports("keeps deleting")
	})
	if took := time.Since(began); took < 3*time.Second {
		t.Errorf("the holder has sent two snapshots in %v", took)
	}
	w.inStep(holder, standby)

	run("sysctl", "-w", "net.netfilter.nf_conntrack_events=0")
	if !reports("nf_conntrack_events") {
		t.Error("conntrack events are off, and status has no such problem")
	}
}
