// Package priority raises the scheduling priority of the process. A busy CPU delays the heartbeats of the gateways' leader
// election much more often than a slow network does.
//
// The election runs at nice -20, or with real-time priority on request. Real time is not the default, because many hosts deny
// it to pods. Other tasks and child processes have normal priority unless they ask for more. The replication of conntrack
// entries runs at nice -20 while it has little to do, because a switch to a thread of normal priority costs more than sending a
// small batch. Replication never runs in real time.
//
// A thread of normal priority could keep the election waiting for a lock. Data that the election shares therefore has a Mutex
// of this package, which raises the priority of a thread while that thread holds the lock. On a saturated host, a thread of
// normal priority can still delay the election, because it may hold a library's lock or keep the garbage collector waiting.
// That is likeliest in a gateway's first seconds. Real time does not prevent it: the runtime's own locks have no priority
// ceiling, and all threads run at nice -20 during some garbage collections (see Collect).
//
// The garbage collector spins while it waits for a thread of normal priority (runtime.suspendG). With a single busy CPU on
// Linux 6.1, that spinning can take most of the CPU for seconds.
//
// With --timing fast, a heartbeat that is 7 to 10 ms late lets the holder's lease lapse for a moment, and the kernel then drops
// the VIP's packets. Another program's conntrack dump can cause that delay.
package priority
