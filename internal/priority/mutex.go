package priority

import (
	"runtime"
	"sync"
	"sync/atomic"
)

// Mutex is a lock with a priority ceiling, for data that the leader election shares with normal-priority threads. Such a
// thread is raised to the election's priority while it holds the lock or waits for it. Otherwise the process's other threads
// could keep it off the CPU for longer than a lease, and the election would wait as long for the lock.
//
// The goroutine that has locked a Mutex must unlock it, and must unlock nested ones in reverse order.
type Mutex struct {
	mu      sync.Mutex
	waiting atomic.Int32
	raised  bool       // Lock has raised the priority of the thread that holds m
	before  schedClass // that thread's scheduling class before Lock
}

// Lock locks m.
func (m *Mutex) Lock() {
	before, raised := raiseToCeiling()
	m.waiting.Add(1)
	m.mu.Lock()
	m.waiting.Add(-1)
	m.raised = raised
	m.before = before
}

// Unlock unlocks m.
func (m *Mutex) Unlock() {
	raised := m.raised
	before := m.before
	m.mu.Unlock()
	if !raised {
		return
	}
	if m.waiting.Load() > 0 {
		// Go has queued the woken waiter on this thread's P. Let it run before this thread drops to its low priority.
		runtime.Gosched()
	}
	// Restore this thread's class. Skip that during a garbage collection for which withAllThreadsIn has put all threads into one
	// class, because that function restores them itself.
	if !allInOneClass.Load() {
		_ = setClass(0, before) // 0: the calling thread
	}
	runtime.UnlockOSThread()
}

// raiseToCeiling raises the calling thread if its class is below the election's. The goroutine then stays locked to that thread.
func raiseToCeiling() (before schedClass, raised bool) {
	if !isRaised.Load() || allInOneClass.Load() { // the election has no raised priority, or all threads have the same
		return before, false
	}
	ceiling := niced // nice -20
	if inRealTime.Load() {
		ceiling = realtime
	}
	runtime.LockOSThread()
	if c, err := classOf(0); err == nil && ceiling.outranks(c) && setClass(0, ceiling) == nil {
		return c, true
	}
	runtime.UnlockOSThread()
	return before, false
}
