// Package holder decides which VIPs a gateway holds, and applies that to the kernel. It runs the election, opens the
// fence for each lease, has an Announcer claim the VIP, and hands VIPs over.
//
// A lease is useless if the claim fails. A gateway therefore leaves the VIP to another one if its claim keeps failing
// for one second. It also does if the kernel does not answer for three leases, and for at least one second. The wait
// for other VIPs' claims does not count.
//
// Waking a thread costs more CPU time than the election's work. So the goroutine that reads a datagram also runs the
// state machine, and the messages of all VIPs leave together. A kernel timer wakes the election, because Go's timers
// are late under load. Go's network poller waits for that timer, and a dedicated thread takes over if the poller is a
// millisecond late.
package holder
