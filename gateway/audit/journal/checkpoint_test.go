package journal

import (
	"os"
	"testing"
	"time"

	"github.com/sallyport/sallyport/gateway/audit"
)

func TestOnlyARunThatWroteEverythingLeavesNoLostLine(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(j *Journal)
		lost int
	}{
		"stopped": {func(j *Journal) { j.End(noon) }, 0},
		"killed":  {func(j *Journal) { j.Checkpoint(noon) }, 1},
		"stopped with unwritten records": {func(j *Journal) {
			j.Close()
			j.cfg.Path += "/no directory"
			j.Add(record(2, noon), noon)
			j.End(noon)
		}, 1},
	} {
		j, path := testJournal(t)
		cfg := j.cfg
		j.Begin(noon)
		j.Add(record(1, noon), noon)
		j.Flush(noon)
		c.end(j)
		for range 2 { // the loss is reported once
			j = New(cfg)
			j.Begin(noon)
			j.End(noon)
		}
		if a, _ := asked(t, path, 1, noon); len(a.Lost) != c.lost || c.lost > 0 && a.Lost[0].Lost != nil {
			t.Errorf("%s: the lost lines are %+v, want %d without a number", name, a.Lost, c.lost)
		}
	}
}

// Yesterday's file, with the change of the holder, may be gone.
func TestAQuietDaysFileVouchesAlone(t *testing.T) {
	j, path := testJournal(t)
	vip := record(1, noon).VIP
	j.Preface = func(now time.Time) []audit.Record {
		return []audit.Record{{Time: now, Event: audit.HolderEvent, Gateway: "a", VIP: vip, Holder: "a"}}
	}
	j.Begin(noon)
	j.Flush(noon)
	midnight := noon.Add(12 * time.Hour)
	j.Flush(midnight)
	j.Checkpoint(midnight.Add(time.Hour))
	if old, err := rotatedFiles(path); err != nil || len(old) != 1 || os.Remove(old[0]) != nil {
		t.Fatalf("rotated files %v, %v", old, err)
	}
	var r Reading
	if err := r.ReadJournal(path, nil); err != nil {
		t.Fatal(err)
	}
	if gaps := r.History.Gaps(vip, midnight.Add(time.Second), midnight.Add(2*time.Hour)); len(gaps) != 1 || gaps[0].From != midnight.Add(time.Hour) {
		t.Errorf("the gaps are %v, want one from the checkpoint on", gaps)
	}
}
