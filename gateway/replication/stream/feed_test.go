package stream

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/sallyport/sallyport/datapath/flows"
)

func TestOnlyTheEndsOfConnectionsWait(t *testing.T) {
	f := newFeed("192.0.2.10", 1, nil, func() time.Duration { return 0 }, nil)
	defer f.end()
	f.deletionBatchDelay = time.Hour
	cursor := f.log.AddStandby()
	cursor.BeginSnapshot()
	const established, finWait = 3, 4
	add := func(op flows.Op, port uint16, state uint8) {
		f.Add(flows.Change{Op: op, Flow: flows.Flow{Key: flows.Key{Src: netip.IPv6Loopback(), Dst: netip.IPv6Loopback(), SrcPort: port}, State: state}})
	}
	kept := 0
	sends := func(when string, want ...int) {
		t.Helper()
		for deadline := time.Now().Add(20 * time.Second); len(want) > 0 && f.Stats().Kept == kept && time.Now().Before(deadline); {
			time.Sleep(time.Millisecond)
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		kept = f.log.Bytes()
		var got []int
		for b, ok := cursor.Next(); ok; b, ok = cursor.Next() {
			got = append(got, b.Changes)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: batches of %v changes, want %v", when, got, want)
		}
	}
	add(flows.Put, 1, finWait)
	add(flows.Delete, 2, 0)
	sends("after two ends")
	add(flows.Put, 3, established)
	sends("after a new connection", 3)
	f.deletionBatchDelay = time.Millisecond
	add(flows.Delete, 3, 0)
	sends("after the wait", 1)
	f.deletionBatchDelay = time.Hour
	add(flows.Delete, 1, 0)
	go func() { _ = f.Await(t.Context(), "heir") }() // it ends with the test
	sends("in a handover", 1)
}
