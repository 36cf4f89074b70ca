package stream_test

import (
	"context"
	"maps"
	"testing"

	"github.com/sallyport/sallyport/datapath/flows"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/gateway/replication/stream"
)

// Standbys that were in step with the last holder go on with the next one without a snapshot, for
// which the kernels' tables would be read. One whose table may be another gets one.
func TestWhoHasTheSameNeedsNoSnapshot(t *testing.T) {
	r := credentials(t, "a")
	last := hold(t, r, 1)
	last.change(flows.Put, 1)
	successor, third := follower(last, "heir", 1, r), follower(last, "third", 1, r)
	for _, w := range []*following{successor, third} {
		w.run(t)
		await.Until(t, w.equals(last))
	}
	last.change(flows.Put, 2) // after both snapshots: from here on they are exact
	last.change(flows.Delete, 1)
	await.Until(t, successor.equals(last))
	await.Until(t, third.equals(last))
	for _, name := range []string{"heir", "third"} { // a table has a batch before its position says so
		if err := last.feed.Await(t.Context(), name); err != nil {
			t.Fatal(err)
		}
	}
	last.server.Retire(vip)

	next := hold(t, r, 2)
	next.table.has = successor.table.copy()
	have, exact := successor.Position()
	if at, same := third.Position(); !exact || !same || at != have {
		t.Fatalf("the heir is at %v, exact %t, the third at %v, exact %t", have, exact, at, same)
	}
	next.server.Retire(vip)
	next.feed = next.server.Lead(vip, 2, have, exact, next.table)
	next.change(flows.Put, 3) // before anybody follows
	for name, exact := range map[string]bool{"the same": true, "it may be another": false} {
		w := follower(next, name, 2, r)
		w.Have, w.Exact, w.table.has = have, exact, maps.Clone(third.table.copy())
		w.OnCaughtUp = func(snapshot bool) {
			if snapshot == exact {
				t.Errorf("%s: snapshot %t", name, snapshot)
			}
		}
		before := next.feed.Stats().Snapshots
		w.run(t)
		await.Until(t, w.equals(next))
		next.change(flows.Put, 4)
		next.change(flows.Delete, 2)
		await.Until(t, w.equals(next))
		if got := next.feed.Stats().Snapshots - before; (got == 0) != exact {
			t.Errorf("%s: %d snapshots", name, got)
		}
	}
}

// ending is a table that ends its stream when a connection ends.
type ending struct {
	stream.Table
	end func()
}

func (e ending) Apply(changes []flows.Change) error {
	if changes[0].Op == flows.Delete {
		e.end()
	}
	return e.Table.Apply(changes)
}

// A hand-over ends the streams at any moment, and a table that is not exact then costs a snapshot.
func TestAMessageThatWasTakenWholeCountsThoughTheStreamEnds(t *testing.T) {
	r := credentials(t, "a")
	h := hold(t, r, 1)
	h.change(flows.Put, 1)
	ctx, end := context.WithCancel(t.Context())
	defer end()
	w := follower(h, "third", 1, r)
	w.Table = ending{w.Table, end}
	w.OnCaughtUp = func(bool) { h.change(flows.Delete, 1) }
	_ = w.Run(ctx) // its last answer may find the connection closed
	if at, exact := w.Position(); !exact || at != h.feed.Position() {
		t.Errorf("the standby is at %v, exact %t, the holder at %v", at, exact, h.feed.Position())
	}
}
