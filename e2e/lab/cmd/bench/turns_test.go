package main

import (
	"math"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/lab"
)

func TestTurnsCancelAChangeOfSpeed(t *testing.T) {
	var times [2]trials
	turns := 0
	w := &world{Lab: &lab.Lab{}}
	err := w.takeTurns(t.Context(), func(path int) error {
		var cpus unix.CPUSet
		if err := unix.SchedGetaffinity(0, &cpus); err != nil || cpus.Count() != 1 {
			t.Errorf("a turn may use %d CPUs: %v", cpus.Count(), err)
		}
		took := []float64{30e-6, 20e-6}[path]
		if turns++; turns > 7 { // the CPU slows down
			took *= 2
		}
		times[path] = append(times[path], took)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	var c compared
	c.add(times[0], times[1])
	if got := c.ratios.inRange(); got != "1.50 (1.50 to 1.50)" {
		t.Errorf("the ratio is %s, want 1.50 without a spread", got)
	}
	if got := c.micros(compared{took: trials{20e-6}}); math.Round(got) != 30 {
		t.Errorf("got %v µs, want 30 beside a baseline of 20", got)
	}
}
