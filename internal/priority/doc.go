// Package priority raises the scheduling priority of the process. A busy CPU delays heartbeats much more often than a
// slow network does.
//
// The election runs at nice -20, or with real-time priority on request. Real time is not the default, because
// many hosts deny it to pods. Other tasks and child processes have normal priority unless they ask for more.
// Replication runs at nice -20 while it is light, because a switch to a thread of normal priority costs more than a
// small batch. It is not a real-time task.
//
// A thread of normal priority could keep the election waiting for a lock. Data that the election shares therefore has a
// Mutex of this package, which raises a thread while it holds the lock. On a saturated host, such a thread
// can still delay the election, because it may hold a library's lock or keep the garbage collector waiting. That is
// likeliest in a gateway's first seconds. Real time does not prevent it: the runtime's own locks have no priority ceiling,
// and all threads run at nice -20 during some garbage collections (see Collect).
//
// The garbage collector spins while it waits for such a thread (runtime.suspendG). With a single busy CPU on Linux 6.1,
// that spinning can take most of the CPU for seconds.
//
// With --timing fast, a heartbeat that is 7 to 10 ms late can close the fence for a moment, and packets are dropped.
// Another program's conntrack dump can cause that delay.
package priority
