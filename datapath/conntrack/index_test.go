package conntrack

import (
	"net/netip"
	"os/exec"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/netns"
)

// indexed is a real table of more than largeTable entries, with its index.
type indexed struct {
	Index
	t    *testing.T
	port uint16
	deaf bool
}

var (
	indexedPod = netip.MustParseAddr("10.244.1.10")
	bystander  = netip.MustParseAddr("10.244.1.99")
)

func newIndexed(t *testing.T) *indexed {
	netns.Test(t)
	x := &indexed{t: t}
	x.Zone, x.PodOf, x.EventsSuppressed = 51, (*Entry).Pod, func() bool { return x.deaf }
	t.Cleanup(x.drop)
	x.open(bystander, largeTable)
	x.open(indexedPod, 2)
	x.refresh()
	return x
}

func (x *indexed) must(err error) {
	x.t.Helper()
	if err != nil {
		x.t.Fatal(err)
	}
}

func (x *indexed) entry(from netip.Addr) Entry {
	x.port++
	o := Tuple{Protocol: unix.IPPROTO_UDP, Src: from, SrcPort: x.port, Dst: from.Prev(), DstPort: 53}
	return Entry{Original: o, Reply: o.Inverse(), Zone: x.Zone, Timeout: time.Hour}
}

func (x *indexed) open(from netip.Addr, count int) (entries []Entry) {
	for range count {
		entries = append(entries, x.entry(from))
	}
	w, err := NewWriter()
	x.must(err)
	defer w.Close()
	x.must(w.Add(entries))
	return entries
}

// finds checks how many entries of the pod Forget shows, and whether it walks the table. It deletes them if forget is true.
func (x *indexed) finds(what string, pod netip.Addr, forget bool, want int, wantWalk bool) {
	x.t.Helper()
	before, got := lastDumpEnded, 0
	_, err := x.Forget([]netip.Addr{pod}, func(*Entry) bool {
		got++
		return forget
	})
	x.must(err)
	if walked := lastDumpEnded != before; got != want || walked != wantWalk {
		x.t.Errorf("%s: %d entries, walk: %t; want %d, walk: %t", what, got, walked, want, wantWalk)
	}
}

func TestAnIndexFindsAPodsEntriesWithoutAWalk(t *testing.T) {
	x := newIndexed(t)
	x.finds("older than the index", indexedPod, false, 2, false)
	again := x.open(indexedPod, 3)
	x.must(deleteAll(again[:2]))
	x.must(Insert(again[0]))
	x.finds("new, ended and reopened ones", indexedPod, true, 4, false)
	x.finds("after they were deleted", indexedPod, true, 0, false)
	x.finds("an address that was never used", indexedPod.Next(), true, 0, false)
	x.finds("the other pod", bystander, false, largeTable, false)
}

func TestASmallTableIsIndexedOnlyUnderChurn(t *testing.T) {
	x := newIndexed(t)
	x.finds("the other pod", bystander, true, largeTable, false)
	x.wantedUntil, x.noBuildUntil = time.Time{}, time.Time{}
	x.confirm()
	x.refresh()
	for range frequentCalls {
		x.finds("a quiet node", indexedPod, false, 2, true)
	}
	x.refresh()
	x.finds("under churn", indexedPod, false, 2, false)
}

func TestABusyPodIsMutedAndFoundByAWalk(t *testing.T) {
	for _, pods := range [][2]string{{"10.244.2.10", "10.244.2.11"}, {"fd00:1::5", "fd00:2::5"}} {
		t.Run(pods[0], func(t *testing.T) {
			x := newIndexed(t)
			busy, similar := netip.MustParseAddr(pods[0]), netip.MustParseAddr(pods[1])
			x.open(busy, mostPerPod+1)
			x.refresh()
			x.open(busy, 1)
			x.must(x.listener.drain(func(e *Entry) { t.Errorf("the kernel has sent an event about %s", e.Original) }))
			x.open(similar, 1)
			x.open(indexedPod, 1)
			x.finds("a pod with a similar address", similar, true, 1, false)
			x.finds("another pod", indexedPod, true, 3, false)
			x.finds("the busy pod", busy, true, mostPerPod+2, true)
			x.open(busy, 1)
			x.finds("its successor", busy, true, 1, false)
		})
	}
}

func TestAnIndexFindsCallbacksOfABusyCaller(t *testing.T) {
	x := newIndexed(t)
	caller := netip.MustParseAddr("10.244.2.10")
	x.open(caller, mostPerPod+1)
	x.refresh()
	call := func() {
		e := x.entry(caller)
		e.Reply.Src = indexedPod
		x.must(Insert(e))
	}
	call()
	x.ExpectCallbacks()
	x.finds("a call from a muted source", indexedPod, true, 3, true)
	x.noBuildUntil = time.Time{}
	x.refresh()
	call()
	x.finds("a later call", indexedPod, true, 1, false)
}

func TestAnIndexThatMayLackEventsWalks(t *testing.T) {
	for what, lose := range map[string]func(*indexed){
		"events are off":             func(x *indexed) { x.must(exec.Command("sysctl", "-w", "net.netfilter.nf_conntrack_events=0").Run()) },
		"a rule may suppress events": func(x *indexed) { x.deaf = true },
		"the socket overflows": func(x *indexed) {
			x.must(x.listener.ShrinkBuffer())
			x.open(bystander, 100)
		},
	} {
		t.Run(what, func(t *testing.T) {
			x := newIndexed(t)
			lose(x)
			x.open(indexedPod, 1)
			x.finds(what, indexedPod, true, 3, true)
		})
	}
}

func TestOldPodsMakeRoomInAnIndex(t *testing.T) {
	x := newIndexed(t)
	for pod := netip.MustParseAddr("10.1.0.0"); len(x.needsWalk) == 0; pod = pod.Next() {
		for range 100 {
			x.add(new(x.entry(pod)))
		}
	}
	if x.size > 100 {
		t.Errorf("the index still has %d tuples", x.size)
	}
	x.open(indexedPod.Next(), 1)
	x.finds("a new pod", indexedPod.Next(), true, 1, false)
	x.finds("an old pod", indexedPod, true, 2, true)
	x.noBuildUntil = time.Time{}
	x.confirm()
	x.refresh()
	x.finds("the next old pod", bystander, false, largeTable, false)
}

func TestAWalkRemovesWhatTheIndexHasMissedUnnoticed(t *testing.T) {
	x := newIndexed(t)
	x.finds("a first pod", indexedPod, true, 2, false)
	x.open(indexedPod, 1)
	x.confirm()
	x.finds("after a walk that found all listed", indexedPod, false, 1, false)

	unheard := x.open(indexedPod, 2)
	x.must(x.listener.drain(func(*Entry) {}))
	x.MayDelete = func(e *Entry) bool { return e.Original == unheard[0].Original }
	x.finds("while events were suppressed", indexedPod, true, 1, false)
	x.open(indexedPod, 1)
	x.confirmAt = time.Time{}
	x.confirm()
	x.refresh()
	x.finds("the successor's entry, and the one that is not ours", indexedPod, true, 2, true)
}

func TestAnIndexIsConfirmedBeforeItGoes(t *testing.T) {
	for why, end := range map[string]func(*indexed){
		"the suppressing rule is noticed": func(x *indexed) { x.deaf = true },
		"it is no longer wanted":          func(x *indexed) { x.Idle, x.wantedUntil = func() bool { return true }, time.Time{} },
		"it is built again":               func(x *indexed) { x.wantsRebuild, x.noBuildUntil = true, time.Time{} },
	} {
		t.Run(why, func(t *testing.T) {
			x := newIndexed(t)
			x.open(indexedPod, 1)
			x.must(x.listener.drain(func(*Entry) {}))
			x.finds("while events were suppressed", indexedPod, true, 2, false)
			x.confirmAt = time.Now().Add(time.Hour)
			end(x)
			x.refresh()
			x.confirm()
			x.finds("what the successor would inherit", indexedPod, true, 0, true)
		})
	}
}

func TestAnIdleNodeHasNoIndex(t *testing.T) {
	x := newIndexed(t)
	x.Idle, x.wantedUntil = func() bool { return true }, time.Time{}
	if x.refresh(); x.listener != nil {
		t.Error("the node still listens to events")
	}
}
