package priority

import (
	"fmt"
	"os"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// A gateway raises the priority of all its threads for the sake of the leader election (see Raise). This file runs other work on
// threads of lower priority, and keeps track of those threads. A thread's scheduling class (schedClass) is realtime, niced (nice
// -20) or ordinary. Ordinary, Default, Urgent and NotRealTime have the same signature, so that any of them can be a task's
// Priority (package task).

// extraProcs is added to GOMAXPROCS. A normal-priority thread keeps its Go processor (P) while it waits for a CPU, and a
// heartbeat must not have to wait for that P.
const extraProcs = 4

// realTimeProcs is added to GOMAXPROCS as well if the process has real-time priority. It is about one for each normal-priority
// task of a gateway. On an overcommitted host those may all hold a P while they wait for a CPU, and a real-time thread that
// found no free P would have to wait with them.
const realTimeProcs = 28

// Ordinary runs do on a thread of its own at normal priority, and returns when do has finished. It is for long work
// that would otherwise take the CPU from the election and from packets.
func Ordinary(do func()) { runAs(ordinary, do) }

// Default runs do at normal priority too, but uses a thread of its own only if the process's priority was raised. Otherwise it
// calls do directly.
func Default(do func()) {
	if !isRaised.Load() {
		do()
		return
	}
	Ordinary(do)
}

// Urgent calls do directly. In a new goroutine of a gateway, do then has the process's raised priority, which can be real time.
func Urgent(do func()) { do() }

// NotRealTime runs do on a thread of its own at nice -20 if the process runs in real time, and otherwise calls it directly. It
// is for urgent work that takes a while or runs other programs: on a real-time thread, such work could keep the election off
// the CPU until it is done.
func NotRealTime(do func()) {
	if !inRealTime.Load() {
		do()
		return
	}
	runAs(niced, do)
}

// InRealTime reports whether the process has real-time priority.
func InRealTime() bool { return inRealTime.Load() }

func runAs(c schedClass, do func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer exempt.enter(c)()
		do()
	}()
	<-done
}

// exempt lists the threads whose scheduling class differs from the rest of the process.
var exempt = exemptThreads{classes: map[int]schedClass{}}

// exemptThreads maps thread IDs to the classes that those threads keep when the rest of the process is changed.
type exemptThreads struct {
	mu      sync.Mutex // held while threads are changed
	classes map[int]schedClass
	sysmon  int // thread ID of runtime.sysmon; set only in a real-time process
}

// enter gives the calling thread class c, and lists it as exempt until leave is called. It locks the goroutine to the thread. New
// threads then cannot inherit class c, because the runtime clones none from a locked thread.
//
// The goroutine must end after leave, and the thread usually ends with it. In a real-time process, leave instead restores the
// thread's real-time priority and unlocks it, so that the runtime can reuse it.
//
// Lowering a priority needs no capability. If a seccomp filter forbids it anyway, the thread keeps the process's
// priority.
func (e *exemptThreads) enter(c schedClass) (leave func()) {
	runtime.LockOSThread()
	tid := unix.Gettid()
	e.mu.Lock()
	defer e.mu.Unlock()
	e.classes[tid] = c
	_ = setClass(tid, c)
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		delete(e.classes, tid)
		if e.sysmon != 0 && setClass(tid, realtime) == nil {
			runtime.UnlockOSThread()
		}
	}
}

// addSysmon takes the thread of sysmon, the Go runtime's monitor, out of real time. In real time it would get no timer slack, and
// each of its wake-ups would preempt the kernel's packet processing. The lower priority is safe, because no real-time thread ever
// waits for sysmon, by spinning or otherwise.
func (e *exemptThreads) addSysmon() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if tid := sysmonThread(); tid > 0 && setClass(tid, niced) == nil {
		e.classes[tid], e.sysmon = niced, tid
	}
}

// sysmonThread returns the ID of the runtime.sysmon thread, the first that a Go process creates, or 0 if it finds none.
func sysmonThread() (first int) {
	tids, _ := threads()
	for _, tid := range tids {
		if tid > os.Getpid() && (first == 0 || tid < first) {
			first = tid
		}
	}
	return first
}

// sysmonSlack is the timer slack of the sysmon thread. For 10 ms after any blocking system call, sysmon wakes every 20 µs plus
// the default slack of 50 µs, which was half of an idle gateway's CPU time. sysmon wakes to pass the Ps of blocked threads to
// other threads. Doing that later is harmless, because there are spare Ps (see extraProcs).
const sysmonSlack = 2 * time.Millisecond

// RelaxSysmon gives the runtime's sysmon thread a larger timer slack (prctl(2), PR_SET_TIMERSLACK; proc_pid_timerslack_ns(5)). It
// returns the thread's ID, or 0 if it finds none. The caller must keep that thread out of real time, where slack is ignored.
// Without CAP_SYS_NICE nothing changes.
//
// Threads that sysmon creates may inherit the slack. That is harmless: VIP handovers were not visibly slower even when all
// threads had it.
func RelaxSysmon() (tid int) {
	if tid = sysmonThread(); tid > 0 {
		_ = os.WriteFile(fmt.Sprintf("/proc/%d/timerslack_ns", tid), strconv.AppendInt(nil, sysmonSlack.Nanoseconds(), 10), 0)
	}
	return tid
}

// allInOneClass is true while withAllThreadsIn holds all threads in one scheduling class.
var allInOneClass atomic.Bool

// withAllThreadsIn runs do with every thread of a real-time process in one class, and then restores the threads' classes. The
// garbage collection uses it (collect.go). It ignores changes that the kernel refuses.
func withAllThreadsIn(level schedClass, do func()) {
	exempt.mu.Lock()
	defer exempt.mu.Unlock()
	// Change the calling thread (0) first, so that it does not wait for a CPU with the change half done. With reset-on-fork, a
	// child process that an exempt thread starts meanwhile does not inherit level.
	_ = setResetOnFork(0, level)
	allInOneClass.Store(true)
	_ = setAll(level, exempt.classes)
	for tid := range exempt.classes {
		if tid == exempt.sysmon {
			_ = setClass(tid, level)
		} else {
			_ = setResetOnFork(tid, level)
		}
	}
	do()
	allInOneClass.Store(false)
	_ = setAll(realtime, exempt.classes) // also the threads that sysmon has created since the last time
	self := unix.Gettid()
	for tid, c := range exempt.classes {
		if tid != self {
			_ = setClass(tid, c)
		}
	}
	RelaxSysmon() // real time has reset sysmon's timer slack
	if c, is := exempt.classes[self]; is {
		_ = setClass(self, c)
	}
}
