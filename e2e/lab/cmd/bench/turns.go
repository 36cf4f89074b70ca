package main

import (
	"context"
	"errors"
	"runtime"

	"golang.org/x/sys/unix"
)

// The speed of a CPU can change by half within seconds, and differs between the CPUs of a virtual machine. So a path and
// its baseline take turns of a few milliseconds on one CPU, and each ratio compares two adjacent turns.
const (
	turnsPerTrial    = 10
	turnOfPackets    = 51
	turnOfHandshakes = 15
	turnOfHTTPS      = 9
)

// takeTurns runs one trial of this lab's path (0) and its baseline (1). The programs are paused meanwhile, for a small
// part of a lease.
func (w *world) takeTurns(ctx context.Context, turn func(path int) error) error {
	err := w.rest()
	if err == nil {
		err = onOneCPU(func() (err error) {
			for i := 0; i < 2*turnsPerTrial && err == nil; i++ {
				err = turn(i % 2)
			}
			return err
		})
	}
	return errors.Join(err, w.resume(), wait(ctx, digestTime))
}

// onOneCPU runs do on one thread, and on the first CPU that this thread may use.
func onOneCPU(do func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var allowed, first unix.CPUSet
	if err := unix.SchedGetaffinity(0, &allowed); err != nil {
		return err
	}
	cpu := 0
	for !allowed.IsSet(cpu) {
		cpu++
	}
	first.Set(cpu)
	if err := unix.SchedSetaffinity(0, &first); err != nil {
		return err
	}
	return errors.Join(do(), unix.SchedSetaffinity(0, &allowed))
}

// compared is a figure of a path in seconds, and its ratios to the adjacent turns of its baseline, if it has one.
type compared struct{ took, ratios trials }

func (c *compared) add(took, base trials) {
	c.took = append(c.took, took...)
	c.ratios = append(c.ratios, took.against(base)...)
}

// micros returns the median in µs. Rows are measured minutes apart, so it is scaled to the baseline's median of the whole run.
func (c compared) micros(base compared) float64 {
	if len(c.ratios) == 0 {
		return 1e6 * c.took.median()
	}
	return 1e6 * c.ratios.median() * base.took.median()
}
