package stream_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/sallyport/sallyport/datapath/flows"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/gateway/replication/stream"
)

// busyTable is a table on a busy host, where something else happens during each dump.
type busyTable struct {
	*table
	meanwhile func()
}

func (b busyTable) Flows() ([]flows.Flow, error) {
	b.meanwhile()
	return b.table.Flows()
}

// numbered is flow for numbers beyond 16 bits.
func numbered(n int) flows.Flow {
	f := flow(n)
	f.DstPort = uint16(n >> 16)
	f.Mark = uint32(n) * 2654435761
	return f
}

func (w *following) caughtUp(h *holder) func() error {
	return func() error {
		if b := h.feed.Stats(); len(b.Standbys) != 1 || !b.Standbys[0].CaughtUp {
			return fmt.Errorf("the standby has not caught up after %d snapshots and %d streams", b.Snapshots, len(w.errs))
		}
		return w.equals(h)()
	}
}

func TestAStandbyCatchesUpAlthoughDumpsOutlastTheSilenceTimeout(t *testing.T) {
	const silence = 250 * time.Millisecond
	stream.ShortenSilence(t, silence)
	slowly := func() { time.Sleep(2 * silence) }
	h := hold(t, credentials(t, "a"), 1)
	for n := range 100_000 { // more than the sockets hold
		h.table.has[numbered(n).Key] = numbered(n)
	}
	h.feed = h.server.Lead(vip, 1, flows.Position{Seq: 1}, false, busyTable{h.table, slowly})
	w := follower(h, "a", 1, h.credentials)
	w.Table = busyTable{w.table, slowly}
	w.run(t)
	await.Until(t, w.caughtUp(h))
}

func TestTheChangesDuringALargeSnapshotDoNotCauseTheNext(t *testing.T) {
	const size = 100_000
	h := hold(t, credentials(t, "a"), 1)
	var all []flows.Change
	for n := range size {
		h.table.has[numbered(n).Key] = numbered(n)
		all = append(all, flows.Change{Op: flows.Put, Flow: numbered(n)})
	}
	w := follower(h, "a", 1, h.credentials)
	w.Table = busyTable{w.table, sync.OnceFunc(func() {
		for kept := -1; kept < h.feed.Stats().Kept && h.feed.Stats().Kept <= 8<<20; {
			kept = h.feed.Stats().Kept
			h.feed.Add(all...)
		}
	})}
	w.run(t)
	await.Until(t, w.caughtUp(h))
	if n := h.feed.Stats().Snapshots; n != 1 {
		t.Errorf("the standby has needed %d snapshots", n)
	}
}
