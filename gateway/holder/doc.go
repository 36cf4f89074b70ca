// Package holder decides which VIPs a gateway holds, and applies that to the kernel. It runs the election and hands VIPs over.
// For each lease it opens the fence, the nftables rules that otherwise drop the VIP's packets. It then has an Announcer "claim"
// the VIP: add the address and announce it.
//
// A lease is useless if the claim fails. A gateway therefore leaves the VIP to another one if its claim keeps failing for one
// second. It does the same if the kernel does not answer a claim within three lease lengths, or within one second if that is
// longer. The time that a claim spends waiting for other VIPs' claims does not count.
//
// Waking a thread costs more CPU time than the election's work. So the goroutine that reads a datagram also runs the state
// machine, and the messages of all VIPs are sent together. A kernel timer wakes the election, because Go's timers are late
// under load. Normally Go's network poller waits for that timer. If the poller is a millisecond late, a dedicated thread runs
// the election instead.
package holder
