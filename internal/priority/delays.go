package priority

import (
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Counters are the kernel's counts of what has delayed this process: major page faults, cgroup CPU throttling, and time
// spent waiting for a CPU. Two readings explain why a gateway has paused. A counter that cannot be read is zero.
type Counters struct {
	majorFaults int64
	throttled   time.Duration
	cpuWaits    map[int]time.Duration // by thread
}

// ReadCounters returns the current Counters. It reads one file for each thread, so do not call it in the election's loop.
func ReadCounters() Counters {
	var usage unix.Rusage
	_ = unix.Getrusage(unix.RUSAGE_SELF, &usage)
	c := Counters{majorFaults: usage.Majflt, throttled: throttledTime(os.DirFS("/")), cpuWaits: map[int]time.Duration{}}
	tids, _ := threads()
	for _, tid := range tids {
		c.cpuWaits[tid] = cpuWait(tid)
	}
	return c
}

// cpuWait returns how long a thread has been runnable without a CPU (Documentation/scheduler/sched-stats.rst).
// os.ReadFile would take three times as many system calls.
func cpuWait(tid int) (waited time.Duration) {
	fd, err := unix.Open("/proc/self/task/"+strconv.Itoa(tid)+"/schedstat", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0
	}
	var text [64]byte
	n, _ := unix.Read(fd, text[:])
	_ = unix.Close(fd)
	var ran time.Duration
	_, _ = fmt.Sscan(string(text[:max(n, 0)]), &ran, &waited)
	return waited
}

// throttledTime returns how long CPU limits have stopped the cgroup of this process and its ancestors.
func throttledTime(root fs.FS) (total time.Duration) {
	units := map[string]time.Duration{"throttled_time": time.Nanosecond, "throttled_usec": time.Microsecond} // v1 and v2
	for _, stat := range cgroupFiles(root, "cpu", "cpu.stat") {
		for line := range strings.SplitSeq(stat, "\n") {
			key, value, _ := strings.Cut(line, " ")
			if count, err := strconv.ParseInt(value, 10, 64); err == nil {
				total += time.Duration(count) * units[key]
			}
		}
	}
	return total
}

// Delays are the growth of Counters.
type Delays struct {
	MajorFaults int64         // page faults that had to wait for a disk
	Throttled   time.Duration // by a CPU limit
	CPUWait     time.Duration // of the thread that waited longest, because any thread can hold a lock of the runtime
}

// Since returns the delays between an earlier reading and c.
func (c Counters) Since(before Counters) Delays {
	d := Delays{MajorFaults: c.majorFaults - before.majorFaults, Throttled: max(0, c.throttled-before.throttled)}
	for tid, waited := range c.cpuWaits {
		d.CPUWait = max(d.CPUWait, waited-before.cpuWaits[tid])
	}
	return d
}

// Cause names the delays that can explain a pause. A delay counts if it is at least half of the pause. The kernel does not time
// page faults by default, so a single major fault counts.
func (d Delays) Cause(pause time.Duration) string {
	var causes []string
	if d.MajorFaults > 0 {
		causes = append(causes, "page faults")
	}
	if d.Throttled >= pause/2 { // throttled threads may also count as waiting
		causes = append(causes, "throttling")
	} else if d.CPUWait >= pause/2 {
		causes = append(causes, "waiting for a CPU")
	}
	if len(causes) == 0 {
		return "not in the kernel's counters"
	}
	return strings.Join(causes, " and ")
}

// ThreadTime returns the CPU time of the calling thread.
func ThreadTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t) // every kernel has this clock
	return time.Duration(t.Nano())
}
