package journal

import (
	"bytes"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/sallyport/sallyport/gateway/audit"
)

const hoursOfLog = 4 * 24

func hour(n int) time.Time { return noon.Add(time.Duration(n) * time.Hour) }

// longLog writes a connection in each hour of four days. The gateway restarts on the third day.
func longLog(t *testing.T) (j *Journal, files []string) {
	t.Helper()
	j, path := testJournal(t)
	holder := func(now time.Time, name string) audit.Record {
		return audit.Record{Time: now, Event: audit.HolderEvent, Gateway: "a", VIP: record(1, noon).VIP, Holder: name}
	}
	for n := range hoursOfLog {
		if n == 0 || n == 48 {
			if n > 0 {
				j.Add(new(holder(hour(n), "")), hour(n))
				j.End(hour(n))
				touched(t, path, hour(n))
			}
			j = New(j.cfg)
			t.Cleanup(j.Close)
			j.Preface = func(now time.Time) []audit.Record { return []audit.Record{holder(now, "a")} }
			j.Begin(hour(n))
		}
		j.Add(record(n+1, hour(n)), hour(n))
		j.Flush(hour(n))
	}
	j.Checkpoint(hour(hoursOfLog))
	files, err := rotatedFiles(path)
	if err != nil || len(files) != 4 {
		t.Fatalf("rotated files %v, %v", files, err)
	}
	return j, append(files, path)
}

// denied returns the hours whose connection is neither found nor in a gap.
func denied(t *testing.T, path string) (hours []int, gaps []audit.Gap) {
	t.Helper()
	found := map[int]bool{}
	var r Reading
	if err := r.ReadJournal(path, func(r *audit.Record, _ string) { found[int(r.Port)-1] = true }); err != nil {
		t.Fatal(err)
	}
	vip := record(1, noon).VIP
	for n := range hoursOfLog {
		if !found[n] && len(r.History.Gaps(vip, hour(n).Add(-time.Second), hour(n).Add(time.Second))) == 0 {
			hours = append(hours, n)
		}
	}
	return hours, r.History.Gaps(vip, hour(0), hour(hoursOfLog))
}

func TestEveryHoleInALogIsAGap(t *testing.T) {
	keepLines := func(share float64) func(string) error {
		return func(name string) error {
			text, err := os.ReadFile(name)
			if err != nil {
				return err
			}
			lines := slices.Collect(bytes.Lines(text))
			return os.WriteFile(name, bytes.Join(lines[:int(share*float64(len(lines)))], nil), 0o600)
		}
	}
	j, _ := longLog(t)
	if _, gaps := denied(t, j.Path()); len(gaps) > 0 {
		t.Errorf("a whole log has the gaps %v", gaps)
	}
	for name, damage := range map[string]func(string) error{
		"deleted": os.Remove, "emptied": keepLines(0), "cut short": keepLines(0.3), "without its last line": keepLines(0.99),
		"compressed": func(name string) error { return os.Rename(name, name+".gz") },
	} {
		for i := range 5 {
			j, files := longLog(t)
			if err := damage(files[i]); err != nil {
				t.Fatal(err)
			}
			for _, when := range []string{"before", "after"} {
				if hours, gaps := denied(t, j.Path()); len(hours) > 0 || len(gaps) == 0 {
					t.Errorf("file %d %s, %s the next write: the hours %v are denied, with the gaps %v", i, name, when, hours, gaps)
				}
				j.Flush(hour(hoursOfLog - 1))
				j.Checkpoint(hour(hoursOfLog))
			}
		}
	}
}

func TestEachNewFileAsksForTheOpenConnections(t *testing.T) {
	j, files := longLog(t)
	now := hour(hoursOfLog - 1)
	fill := func(event audit.Event) func() {
		return func() {
			for range MinKeep / filesPerKeep / 200 {
				r := record(1, now)
				r.Event = event
				j.Add(r, now)
			}
		}
	}
	for _, c := range []struct {
		name string
		do   func()
		due  bool
	}{
		{"a new day", func() {}, true},
		{"nothing", func() {}, false},
		{"a deleted file", func() { _ = os.Remove(files[4]) }, true},
		{"a file that the listing has filled", fill(audit.StartEvent), false},
		{"a full file", func() { fill(audit.EndEvent)(); fill(audit.EndEvent)() }, true},
	} {
		c.do()
		j.Flush(now)
		if due := j.TakeListingDue(); due != c.due {
			t.Errorf("after %s, a listing is due: %t", c.name, due)
		}
	}
}
