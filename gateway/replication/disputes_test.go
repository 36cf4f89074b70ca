package replication

import (
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/flows"
)

func TestAStandbyAsksAgainForWhatTheHolderKeeps(t *testing.T) {
	f := flows.Flow{Key: flows.Key{Src: netip.MustParseAddr("10.244.1.10")}}
	now := time.Now()
	var d disputes
	forbidden := true
	expect := func(when string, after time.Duration, want flows.Gap) {
		t.Helper()
		now = now.Add(after)
		if got := d.review(now, func(flows.Flow) bool { return forbidden }, nil); got != want {
			t.Fatalf("%s, the gap is %d, want %d", when, got, want)
		}
	}
	d.add(now, f, false)
	if gap := flows.Gap(d.gap.Load()); gap != flows.YoungGap {
		t.Fatalf("before the next review, the gap is %d", gap)
	}
	expect("while the holder may still sweep", time.Second, flows.YoungGap)
	d.settle(&flows.Change{Op: flows.Delete, Flow: f})
	if gap := flows.Gap(d.gap.Load()); gap != flows.NoGap {
		t.Fatalf("right after the holder has agreed, the gap is %d", gap)
	}
	expect("after the holder has agreed", time.Minute, flows.NoGap)

	d.add(now, f, false)
	expect("while the holder keeps a deleted flow", holderAgreesWithin, flows.ClosingGap)
	d.beginSnapshot(now)
	d.endSnapshot()
	expect("after a snapshot without the flow", 0, flows.NoGap)
	if d.reset() {
		t.Error("entries are doubtful, although none was written again")
	}

	d.add(now, f, false)
	expect("while the holder keeps a deleted flow again", holderAgreesWithin, flows.ClosingGap)
	d.beginSnapshot(now)
	d.add(now, f, true)
	d.endSnapshot()
	expect("after a snapshot whose flow is still forbidden", time.Hour, flows.LastingGap)
	forbidden = false
	expect("once the flow is allowed", 0, flows.ClosingGap)
	d.settle(&flows.Change{Op: flows.Put, Flow: f})
	expect("with the flow", 0, flows.NoGap)
	if !d.reset() {
		t.Error("a flow was written against this gateway's view, and is not doubtful")
	}

	d.add(now, f, true)
	expect("when a flow that was just refused is allowed", 0, flows.ClosingGap)
}

func TestADeletedPodsTombstoneExpiresUnlessItIsDisputed(t *testing.T) {
	quiet, disputed := netip.MustParseAddr("10.244.1.10"), netip.MustParseAddr("10.244.1.11")
	var e tombstones
	began := time.Now()
	e.update([]netip.Addr{quiet, disputed}, nil, cluster.Plan{}, cluster.Plan{})
	has := func(pod netip.Addr) bool { return e.has(flows.Flow{Key: flows.Key{Src: pod}}) }
	if e.expire(began.Add(time.Second), nil); !has(quiet) {
		t.Error("a deleted pod's flows are written after a second")
	}
	if e.expire(time.Now().Add(podTombstoneLasts), map[netip.Addr]bool{disputed: true}); has(quiet) || !has(disputed) {
		t.Errorf("the quiet address is refused: %t, and the disputed one: %t", has(quiet), has(disputed))
	}
}
