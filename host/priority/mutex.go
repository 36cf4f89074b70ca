package priority

import (
	"runtime"
	"sync"
	"sync/atomic"
)

// Mutex is for data that the election shares with ordinary threads. Such a thread runs at nice -20 while it holds the
// lock or waits for it (a priority ceiling). At normal priority, the process's other threads could keep it from the CPU
// for longer than a lease, and the election would wait as long.
//
// The goroutine that has locked a Mutex must unlock it, and must unlock nested ones in reverse order.
type Mutex struct {
	mu      sync.Mutex
	waiting atomic.Int32
	lifted  bool // Lock has raised the holder's thread
}

// Lock locks m.
func (m *Mutex) Lock() {
	lifted := isRaised.Load() && lift()
	m.waiting.Add(1)
	m.mu.Lock()
	m.waiting.Add(-1)
	m.lifted = lifted
}

// Unlock unlocks m.
func (m *Mutex) Unlock() {
	lifted := m.lifted
	m.mu.Unlock()
	if !lifted {
		return
	}
	if m.waiting.Load() > 0 {
		runtime.Gosched() // the next holder is queued on this thread's Go processor
	}
	_ = set(0, ordinary)
	runtime.UnlockOSThread()
}

// lift raises the calling thread if it has normal priority. The goroutine then stays locked to that thread.
func lift() bool {
	runtime.LockOSThread()
	if c, err := classOf(0); err == nil && c == ordinary && set(0, niced) == nil {
		return true
	}
	runtime.UnlockOSThread()
	return false
}
