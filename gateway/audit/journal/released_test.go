package journal

import (
	"bytes"
	"os"
	"regexp"
	"testing"

	"github.com/sallyport/sallyport/e2e/released"
	"github.com/sallyport/sallyport/gateway/audit"
)

// took is reckoned from the times, which are written to the millisecond.
var took = regexp.MustCompile(`"seconds":[0-9.]+,`)

// Who had a port is asked months later.
func TestReleasedJournalsOpenWhole(t *testing.T) {
	released.Each(t, "stored/audit-log", func(t *testing.T, path string) {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		lines, events := 0, map[audit.Event]*audit.Record{}
		for line := range bytes.Lines(text) {
			lines++
			r, err := audit.Parse(line)
			if err != nil {
				t.Fatalf("%v: %s", err, line)
			}
			released.Whole(t, took.ReplaceAll(line, nil), r.Append(nil))
			events[r.Event] = &r
		}
		end := events[audit.EndEvent]
		if end == nil || events[audit.StartEvent] == nil || events[audit.HolderEvent] == nil {
			t.Fatalf("the journal has too little to tell: %v", events)
		}
		a, looked := asked(t, path, int(end.Port), end.Time)
		if len(looked) != 1 || looked[0].Lines != lines || looked[0].Damaged > 0 || looked[0].Gateway != end.Gateway {
			t.Errorf("looked at %+v; want all of %d lines", looked, lines)
		}
		if found := a.Found; len(found) != 1 || found[0].Pod != end.Pod {
			t.Errorf("port %d was %v's, found %v", end.Port, end.Pod, found)
		}
	})
}
