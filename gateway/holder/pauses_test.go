package holder

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/internal/priority"
)

func TestOnlyAPauseThatEndangersTheLeaseIsLogged(t *testing.T) {
	const ms = time.Millisecond
	var out strings.Builder
	var readings int
	now := time.Hour
	p := pauseLog{log: slog.New(slog.NewTextHandler(&out, nil)), read: func() priority.Counters {
		readings++
		return priority.Counters{}
	}}
	turn := func(after, lease time.Duration) {
		now += after
		p.noteStep(now, lease)
		p.readers.Wait()
	}
	for range 40 {
		turn(50*ms, 3000*ms) // an old baseline would blame delays that are over
	}
	if readings != 2 {
		t.Errorf("%d readings in two quiet seconds, want 2", readings)
	}
	turn(50*ms, 100*ms)
	turn(150*ms, 300*ms) // auto has learnt from this pause
	turn(160*ms, 300*ms)
	if got := out.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, `for=150ms cause="not in the kernel's counters"`) {
		t.Errorf("want only the first pause in the log:\n%s", got)
	}
}
