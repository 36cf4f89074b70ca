package priority

import (
	"runtime"
	"sync"

	"golang.org/x/sys/unix"
)

// spareThreads is how many idle threads a process with real-time priority creates in advance. If the Go runtime needs a thread
// and none is idle, its monitor thread, sysmon, creates one. The new thread inherits sysmon's priority, which is nice -20 and not
// real time. It may then run any goroutine, including those of the leader election.
const spareThreads = 16

// threadReserve keeps the runtime supplied with idle real-time threads. threads is the process's thread count after the last
// top-up.
type threadReserve struct{ threads uint64 }

// replenish tops up the idle threads and gives them real-time priority. It does so only if the process's thread count has
// changed, which suggests that the idle threads ran out and the runtime has created more.
func (s *threadReserve) replenish() {
	if countThreads() == s.threads {
		return
	}
	occupyThreads(spareThreads)() // makes the runtime create the threads, and releases them at once
	s.threads = countThreads()
	// Put all threads in real time, except those that exempt lists with a scheduling class of their own.
	exempt.mu.Lock()
	defer exempt.mu.Unlock()
	_ = setAll(realtime, exempt.classes)
}

// countThreads returns the process's thread count from the link count of /proc/self/task, which is much cheaper than listing
// it. A directory has two links, plus one for each subdirectory.
func countThreads() uint64 {
	var stat unix.Statx_t
	_ = unix.Statx(unix.AT_FDCWD, "/proc/self/task", 0, unix.STATX_NLINK, &stat)
	return uint64(stat.Nlink) - 2
}

// occupyThreads occupies n threads until release is called. They are then idle.
func occupyThreads(n int) (release func()) {
	var running, ended sync.WaitGroup
	stop := make(chan struct{})
	running.Add(n)
	for range n {
		ended.Go(func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			running.Done()
			<-stop
		})
	}
	running.Wait()
	return func() {
		close(stop)
		ended.Wait()
	}
}
