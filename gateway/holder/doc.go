// Package holder decides which VIPs a gateway holds, and applies that to the kernel. It runs the election and hands VIPs over.
// For each lease it opens the fence, the nftables rules that otherwise drop the VIP's packets. It then has an Announcer "claim"
// the VIP: add the address and announce it.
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
