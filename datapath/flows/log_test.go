package flows_test

import (
	"slices"
	"testing"
	"time"

	"github.com/sallyport/sallyport/datapath/flows"
)

func put(n int) flows.Change {
	return flows.Change{Op: flows.Put, Flow: flows.Flow{Key: simKey(n), Port: uint16(n), State: 3}}
}

func drain(t *testing.T, c *flows.Cursor) (changes []flows.Change) {
	t.Helper()
	for {
		b, ok := c.Next()
		if !ok {
			return changes
		}
		m, err := new(flows.Decoder).Decode(b.Frame)
		if err != nil {
			t.Fatal(err)
		}
		changes = append(changes, m.Changes...)
	}
}

func TestOneBatchHasTheLatestOfEachFlow(t *testing.T) {
	l := flows.NewLog(1, 1<<20, 0)
	c := l.AddStandby()
	c.BeginSnapshot()
	gone := func(n int) flows.Change { return flows.Change{Op: flows.Delete, Flow: put(n).Flow} }
	for _, change := range []flows.Change{put(1), gone(1), put(2), put(2), gone(3), put(3), put(3)} {
		l.Add(0, change)
	}
	l.Seal()
	got := drain(t, c)
	want := map[uint16]flows.Op{1: flows.Delete, 2: flows.Put, 3: flows.Replace}
	if len(got) != len(want) {
		t.Fatalf("%d changes are sent, want %d", len(got), len(want))
	}
	for _, g := range got {
		if n := g.Flow.SrcPort - 1000; g.Op != want[n] {
			t.Errorf("flow %d is sent as %d, want %d", n, g.Op, want[n])
		}
	}
}

// A standby that reads nothing costs the limit and no more, and the others nothing.
func TestALaggardIsCutToASnapshot(t *testing.T) {
	const limit = 4 << 10
	l := flows.NewLog(1, limit, 0)
	slow, fast := l.AddStandby(), l.AddStandby()
	slow.BeginSnapshot()
	fast.BeginSnapshot()
	for n := range 10000 {
		l.Add(time.Duration(n), put(n%200))
		l.Seal()
		b, ok := fast.Next()
		if !ok {
			t.Fatalf("the fast standby misses batch %d", n)
		}
		fast.Ack(b.Seq)
		if l.Bytes() > limit {
			t.Fatalf("%d bytes are kept, want at most %d", l.Bytes(), limit)
		}
	}
	if !slow.NeedsSnapshot() || fast.NeedsSnapshot() {
		t.Errorf("lost: the slow standby %t, the fast one %t", slow.NeedsSnapshot(), fast.NeedsSnapshot())
	}
	if _, ok := slow.Next(); ok {
		t.Error("a standby with a gap gets a batch")
	}
	slow.Close()
	if l.Bytes() != 0 {
		t.Errorf("%d bytes are kept for nobody", l.Bytes())
	}
}

func TestLagRunsFromTheChangeToItsAcknowledgement(t *testing.T) {
	l := flows.NewLog(1, 1<<20, 0)
	c := l.AddStandby()
	begin := c.BeginSnapshot()
	if c.CaughtUp() {
		t.Error("caught up before the snapshot has arrived")
	}
	c.SnapshotApplied(c.EndSnapshot(0).Seq)
	if !c.CaughtUp() || c.Lag(time.Hour) != 0 {
		t.Errorf("with nothing to tell: caught up %t, lag %v", c.CaughtUp(), c.Lag(time.Hour))
	}
	for at := range time.Duration(3) {
		l.Add(at*time.Second, put(int(at)))
		if at > 0 {
			l.Seal()
		}
	}
	if got := c.Lag(10 * time.Second); got != 10*time.Second || c.CaughtUp() {
		t.Errorf("lag %v, caught up %t", got, c.CaughtUp())
	}
	for range 2 {
		c.Next()
	}
	if done := c.Ack(begin.Seq); len(done) != 1 || done[0].Changes != 2 || c.Lag(10*time.Second) != 8*time.Second {
		t.Errorf("acknowledged %+v, lag %v; want one batch of 2, then 8 s", done, c.Lag(10*time.Second))
	}
	if done := c.Ack(begin.Seq + 5); done != nil {
		t.Errorf("what was not sent is acknowledged: %+v", done)
	}
	if done := c.Ack(begin.Seq + 1); len(done) != 1 || !c.CaughtUp() || c.Lag(10*time.Second) != 0 {
		t.Errorf("acknowledged %+v, caught up %t, lag %v", done, c.CaughtUp(), c.Lag(10*time.Second))
	}
}

func TestAGapIsNoticed(t *testing.T) {
	s := flows.NewStandby(3, flows.Position{}, false)
	nothing := func() ([]flows.Flow, error) { return nil, nil }
	for _, m := range []flows.Message{{Kind: flows.Begin, Term: 3, Seq: 5}, {Kind: flows.End, Term: 3, Seq: 5}, {Kind: flows.Changes, Term: 3, Seq: 5}} {
		if _, err := s.Step(m, nothing); err != nil {
			t.Fatal(err)
		}
	}
	for name, m := range map[string]flows.Message{
		"a batch is missing": {Kind: flows.Changes, Term: 3, Seq: 7},
		"a batch again":      {Kind: flows.Changes, Term: 3, Seq: 5},
		"an earlier term":    {Kind: flows.Changes, Term: 2, Seq: 6},
		"no snapshot begun":  {Kind: flows.Snapshot, Term: 3},
	} {
		if _, err := s.Step(m, nothing); err == nil {
			t.Errorf("%s: taken", name)
		}
	}
}

// What happened while the table was read is in the snapshot and comes again in a batch: until it
// has, the table is another than that of who has as many batches.
func TestATableThatIsAheadIsNotExact(t *testing.T) {
	l := flows.NewLog(1, 1<<20, 0)
	c, s := l.AddStandby(), flows.NewStandby(1, flows.Position{}, false)
	step := func(m flows.Message) {
		t.Helper()
		if _, err := s.Step(m, func() ([]flows.Flow, error) { return nil, nil }); err != nil {
			t.Fatal(err)
		}
	}
	step(c.BeginSnapshot())
	step(flows.Message{Kind: flows.Snapshot, Term: 1, Changes: []flows.Change{put(1)}})
	l.Add(0, put(1)) // heard only now
	step(c.EndSnapshot(0))
	if s.Exact() {
		t.Errorf("at %v it has what is told in a later batch, and is called exact", s.Position())
	}
	l.Seal()
	b, _ := c.Next()
	m, err := new(flows.Decoder).Decode(b.Frame)
	if err != nil {
		t.Fatal(err)
	}
	step(m)
	if !s.Exact() || s.Position() != l.Position() {
		t.Errorf("with everything it is at %v, exact %t, the holder at %v", s.Position(), s.Exact(), l.Position())
	}
}

// A connection that is over before anybody was told of it is told to nobody, unless a snapshot may
// have it.
func TestWhatWasShortIsNotTold(t *testing.T) {
	opened, closed := put(1), flows.Change{Op: flows.Delete, Flow: put(1).Flow}
	opened.Opened = true
	fin := put(1)
	fin.Flow.State = 4
	for _, c := range []struct {
		name    string
		changes []flows.Change
		after   time.Duration // the snapshot; negative: while it is read
		want    int
	}{
		{"opened and closed", []flows.Change{opened, fin, closed}, time.Minute, 0},
		{"closed", []flows.Change{fin, closed}, time.Minute, 1},
		{"closed, opened and closed", []flows.Change{closed, opened, closed}, time.Minute, 1},
		{"opened, closed and opened", []flows.Change{opened, closed, opened}, time.Minute, 1},
		{"opened and closed while the table is read", []flows.Change{opened, closed}, -1, 1},
		{"opened before and told after the table was read", []flows.Change{opened, closed}, 200 * time.Millisecond, 1},
	} {
		l := flows.NewLog(1, 1<<20, 0)
		cursor := l.AddStandby()
		cursor.BeginSnapshot()
		const read = time.Hour
		if c.after >= 0 {
			cursor.EndSnapshot(read)
		}
		for _, change := range c.changes {
			l.Add(read+c.after, change)
		}
		if news := l.Seal(); news != (c.want > 0) {
			t.Errorf("%s: news %t", c.name, news)
		}
		if got := drain(t, cursor); len(got) != c.want {
			t.Errorf("%s: told %+v", c.name, got)
		}
	}
}

// The holder sends such a batch from the goroutine that reads the kernel's events, which must never wait for a standby.
func TestABatchFitsOnlyWithThoseInFlight(t *testing.T) {
	l := flows.NewLog(1, 1<<20, 0)
	c := l.AddStandby()
	c.BeginSnapshot()
	end := c.EndSnapshot(0)
	expect := func(want bool, maxBytes int, when string) flows.Batch {
		t.Helper()
		b, fits := c.NextIfFits(maxBytes)
		if fits != want {
			t.Fatalf("%s, fits is %t", when, fits)
		}
		return b
	}
	l.Add(0, put(1))
	l.Seal()
	expect(false, 1024, "before the standby has its snapshot")
	c.SnapshotApplied(end.Seq)
	expect(false, 1, "above the size")
	first := expect(true, 1024, "with nothing in flight")
	expect(false, 1024, "once it is sent")
	l.Add(0, put(2))
	l.Seal()
	expect(false, len(first.Frame), "with a batch in flight")
	second := expect(true, 2*len(first.Frame), "with room for both")
	l.Add(0, put(3))
	l.Seal()
	c.Ack(second.Seq)
	expect(true, len(first.Frame), "after the acknowledgement")
}

func TestMergedBatchesHaveOneChangeForEachFlow(t *testing.T) {
	ended := func(c flows.Change) flows.Change { return flows.Change{Op: flows.Delete, Flow: c.Flow} }
	var m flows.Merger
	var outdated []flows.Flow
	for _, batch := range [][]flows.Change{{put(1), ended(put(2))}, {ended(put(1)), put(2), put(3)}} {
		m.Add(batch, func(f flows.Flow) { outdated = append(outdated, f) })
	}
	want := []flows.Change{ended(put(1)), {Op: flows.Replace, Flow: put(2).Flow}, put(3)}
	if got := m.Take(); !slices.Equal(got, want) || m.Len() != 0 || !slices.Equal(outdated, []flows.Flow{put(1).Flow}) {
		t.Errorf("got %v and the outdated flows %v, want %v and the first flow", got, outdated, want)
	}
}
