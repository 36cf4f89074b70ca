package priority

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Policy is a method of raising the priority.
type Policy string

// With Nice the kernel still shares the CPU fairly, so a heartbeat can wait some milliseconds for the end of another
// process's time slice. With RealTime it does not wait for ordinary processes.
const (
	Nice     Policy = "nice"
	RealTime Policy = "realtime"
)

// schedClass is a thread's scheduling policy and priority (sched(7)).
type schedClass struct {
	policy     uint32
	rtPriority uint32 // real-time priority, 1 to 99
	nice       int32  // for the other policies
}

func (c schedClass) String() string {
	switch {
	case c.policy == unix.SCHED_RR:
		return fmt.Sprintf("real time %d", c.rtPriority)
	case c.nice == 0:
		return "normal"
	}
	return fmt.Sprintf("nice %d", c.nice)
}

var (
	// The lowest real-time priority, so that programs that ask for more go first.
	realtime = schedClass{policy: unix.SCHED_RR, rtPriority: 1}
	niced    = schedClass{nice: -20}
	ordinary = schedClass{} // SCHED_OTHER at nice 0
)

// inRealTime is true once Raise has succeeded with RealTime.
var inRealTime atomic.Bool

// isRaised is true once Raise has succeeded in either way.
var isRaised atomic.Bool

// Raise raises the priority of every thread of the process. inEffect describes the result for the log and the status: "real
// time 1", "nice -20", or the priority that remained and why. A refusal is not an error, because a gateway still works at
// normal priority. Call Raise once, before anything else in this package.
func Raise(policy Policy) (inEffect string, raised bool) {
	// A thread of normal priority keeps its Go processor (P) while it waits for a CPU. Add Ps, so that one is always free for
	// the election's heartbeats.
	runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + extraProcs)
	// RelaxSysmon sets the timer slack of the runtime's sysmon thread. It runs last, because a change of scheduling class resets
	// the slack.
	defer RelaxSysmon()
	if policy != RealTime {
		return raise(niced)
	}
	// The garbage collector waits for other threads by spinning, which can starve them in real time. So turn off the runtime's
	// collections. Collect triggers them instead.
	disableGC() // saves the GOGC value in gogc
	// Real time needs still more Ps. Add them first: GOMAXPROCS stops the world, which is unsafe in real time.
	runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + realTimeProcs)
	err := setAll(realtime, nil)
	if worst, readErr := lowest(); err == nil && readErr == nil && worst == realtime {
		inRealTime.Store(true)
		isRaised.Store(true)
		exempt.addSysmon() // takes the runtime's sysmon thread out of real time again
		if gogc >= 0 {
			// Unless the user has set GOGC=off, touch in advance the memory that garbage will fill. Heartbeats then take no page
			// faults.
			NotRealTime(func() { newCollector(gogc).prefault() })
		}
		new(threadReserve).replenish() // creates idle real-time threads in advance
		return worst.String(), true
	}
	// The kernel has refused real time. Undo the preparations, and fall back to nice.
	runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) - realTimeProcs)
	debug.SetGCPercent(gogc)
	if errors.Is(err, unix.EPERM) {
		err = errors.New("its cgroup has no real-time budget (cpu.rt_runtime_us), as in any pod on a kernel with RT_GROUP_SCHED")
	}
	inEffect, raised = raise(niced)
	if raised { // nice has worked, so the process has CAP_SYS_NICE, and err is the real reason
		inEffect = fmt.Sprintf("%s, real time refused: %v", inEffect, err)
	}
	return inEffect, false
}

// raise gives all threads the class, and reads back whether they have it. Its results are as those of Raise.
func raise(to schedClass) (inEffect string, raised bool) {
	err := setAll(to, nil)
	worst, readErr := lowest()
	switch {
	case readErr != nil:
		return fmt.Sprintf("unknown: %v", readErr), false
	case err == nil && worst == to:
		isRaised.Store(true)
		return to.String(), true
	case errors.Is(err, unix.EACCES), errors.Is(err, unix.EPERM):
		return worst.String() + ": CAP_SYS_NICE missing", false
	case err != nil:
		return fmt.Sprintf("%v: %v", worst, err), false
	}
	return worst.String() + ": the kernel did not apply the requested priority", false
}

// setAll sets the class of every thread except those in skip. sched_setattr(2) changes only one thread, and a new thread
// inherits its creator's class, so setAll lists the threads again until it finds no new one.
func setAll(to schedClass, skip map[int]schedClass) error {
	done := map[int]bool{}
	for {
		tids, err := threads()
		if err != nil {
			return err
		}
		found := false
		for _, tid := range tids {
			if _, skipped := skip[tid]; skipped || done[tid] {
				continue
			}
			found = true
			done[tid] = true
			if err := setClass(tid, to); err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("set %v on thread %d: %w", to, tid, err)
			}
		}
		if !found {
			return nil
		}
	}
}

// setClass sets the class of one thread; 0 is the calling thread. Its new threads and child processes inherit the class.
func setClass(tid int, to schedClass) error { return change(tid, to, 0) }

// setResetOnFork is like setClass, but the thread's new threads and child processes get normal priority
// (SCHED_FLAG_RESET_ON_FORK).
func setResetOnFork(tid int, to schedClass) error {
	return change(tid, to, unix.SCHED_FLAG_RESET_ON_FORK)
}

func change(tid int, to schedClass, flags uint64) error {
	return unix.SchedSetAttr(tid, &unix.SchedAttr{
		Size: unix.SizeofSchedAttr, Flags: flags, Policy: to.policy, Priority: to.rtPriority, Nice: to.nice,
	}, 0)
}

func classOf(tid int) (schedClass, error) {
	attr, err := unix.SchedGetAttr(tid, 0)
	if err != nil {
		return schedClass{}, err
	}
	if attr.Policy == unix.SCHED_RR {
		return schedClass{policy: attr.Policy, rtPriority: attr.Priority}, nil
	}
	return schedClass{policy: attr.Policy, nice: attr.Nice}, nil
}

// outranks reports whether class c has a higher priority than class d.
func (c schedClass) outranks(d schedClass) bool {
	if c.rtPriority != d.rtPriority {
		return c.rtPriority > d.rtPriority
	}
	return c.nice < d.nice
}

// lowest returns the class of the thread with the lowest priority.
func lowest() (schedClass, error) {
	tids, err := threads()
	if err != nil {
		return schedClass{}, err
	}
	var worst *schedClass
	for _, tid := range tids {
		c, err := classOf(tid)
		if errors.Is(err, unix.ESRCH) {
			continue
		}
		if err != nil {
			return schedClass{}, fmt.Errorf("read the scheduling of thread %d: %w", tid, err)
		}
		if worst == nil || worst.outranks(c) {
			worst = &c
		}
	}
	if worst == nil {
		return schedClass{}, errors.New("no thread could be read")
	}
	return *worst, nil
}

func threads() ([]int, error) {
	entries, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return nil, fmt.Errorf("list the threads of this process: %w", err)
	}
	tids := make([]int, 0, len(entries))
	for _, e := range entries {
		if tid, err := strconv.Atoi(e.Name()); err == nil {
			tids = append(tids, tid)
		}
	}
	return tids, nil
}
