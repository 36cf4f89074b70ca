package main

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/lab"
)

// longestBlock returns for how many seconds at most one of the programs kept a real-time thread from a CPU during do. It
// counts their CPU time, so other load does not change the result. That includes up to a millisecond in which the thread slept.
func longestBlock(programs []*lab.Program, do func() error) (longest float64, _ error) {
	var all, one unix.CPUSet
	if err := unix.SchedGetaffinity(0, &all); err != nil {
		return 0, err
	}
	for cpu := 0; one.Count() == 0; cpu++ {
		if all.IsSet(cpu) {
			one.Set(cpu)
		}
	}
	pinPrograms(programs, &one)
	defer pinPrograms(programs, &all)
	var done atomic.Bool
	watched := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		err := errors.Join(unix.SchedSetaffinity(0, &one), unix.SchedSetAttr(0, foremost, 0))
		before := make([]unix.Timespec, len(programs))
		var now unix.Timespec
		pause := unix.NsecToTimespec(1e6)
		for err == nil && !done.Load() {
			// With raw calls, the Go scheduler does not hold the thread up between two readings.
			for i, p := range programs {
				_, _, _ = unix.RawSyscall(unix.SYS_CLOCK_GETTIME, uintptr(^p.Pid<<3|2), uintptr(unsafe.Pointer(&before[i])), 0)
			}
			_, _, _ = unix.RawSyscall(unix.SYS_NANOSLEEP, uintptr(unsafe.Pointer(&pause)), 0, 0)
			for i, p := range programs {
				_, _, _ = unix.RawSyscall(unix.SYS_CLOCK_GETTIME, uintptr(^p.Pid<<3|2), uintptr(unsafe.Pointer(&now)), 0)
				longest = max(longest, float64(now.Nano()-before[i].Nano())/1e9)
			}
		}
		watched <- err
	}()
	err := do()
	done.Store(true)
	err = errors.Join(err, <-watched)
	return longest, err
}

// pinPrograms ignores the threads that have ended.
func pinPrograms(programs []*lab.Program, cpus *unix.CPUSet) {
	for _, p := range programs {
		threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", p.Pid))
		for _, thread := range threads {
			tid, _ := strconv.Atoi(thread.Name())
			_ = unix.SchedSetaffinity(tid, cpus)
		}
	}
}
