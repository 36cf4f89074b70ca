package witness

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"

	"golang.org/x/sys/unix"
)

func TestWithinCountsEachMomentOnce(t *testing.T) {
	start := time.Now()
	at := func(ms int) time.Time { return start.Add(time.Duration(ms) * time.Millisecond) }
	all := []Standstill{{1, at(50), at(150)}, {0, at(0), at(100)}, {0, at(20), at(30)}, {0, at(300), at(400)}}
	for _, c := range []struct{ from, to, want int }{{0, 400, 250}, {60, 350, 140}, {150, 300, 0}, {25, 28, 3}} {
		if got := within(all, at(c.from), at(c.to)); got != time.Duration(c.want)*time.Millisecond {
			t.Errorf("from %d to %d ms: %v, want %d ms", c.from, c.to, got, c.want)
		}
	}
	var none *W
	if none.Within(at(0), at(400)) != 0 || none.Stop() != nil {
		t.Error("nobody has seen something")
	}
}

// What keeps a processor from a witness is like a host that takes it away; no other load is.
func TestItSeesAProcessorThatIsTaken(t *testing.T) {
	w, err := Start()
	if err != nil {
		t.Skip(err)
	}
	defer func() {
		if err := w.Stop(); err != nil {
			t.Error(err)
		}
	}()
	// Go may park the spinning goroutine, and its thread then gives the CPU back. So one try may show less.
	await.Until(t, func() error {
		from, to := takeCPU(t)
		seen := w.Within(from, to)
		if seen > to.Sub(from) {
			t.Fatalf("it saw %v within %v", seen, to.Sub(from))
		}
		if seen < 40*time.Millisecond {
			return fmt.Errorf("it saw %v of 50 ms", seen)
		}
		return nil
	})
}

// takeCPU keeps all other threads from one CPU for 50 ms, between from and to.
func takeCPU(t *testing.T) (from, to time.Time) {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // and the thread ends with the goroutine
		// A deadline goes before any priority: the kernel grants it a share of the time, in one piece.
		err := unix.SchedSetAttr(0, &unix.SchedAttr{
			Size: unix.SizeofSchedAttr, Policy: unix.SCHED_DEADLINE,
			Runtime: uint64(50 * time.Millisecond), Deadline: uint64(100 * time.Millisecond), Period: uint64(100 * time.Millisecond),
		}, 0)
		for from = time.Now(); time.Since(from) < 60*time.Millisecond; {
		}
		to = time.Now()
		done <- err
	}()
	if err := await.From(t, done); err != nil {
		t.Skip(err)
	}
	return from, to
}
