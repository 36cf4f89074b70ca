// Package mover makes a cloud deliver VIPs to their holder. It runs the "mover", the helper program in --mover, on the schedule
// of vip.Delivery. The program has two verbs, check and move. It never decides who holds a VIP, and a failover does not wait
// for it.
//
// The mover is a separate program so that it can be killed when the lease ends. It also shares no heap or priority with
// the election, and keeps the clouds' SDKs out of the agent.
//
// No cloud has a fencing token, so a former holder's late call can move the address to a gateway that is now a standby. The
// standby then relays the packets to the holder, until the holder moves the address again. A single move after each election
// could not repair a late or failed call, so the holder also runs check to see where the address is. No gateway ever detaches the
// address, because that call could land after the next holder's move.
//
// # The schedule
//
//   - A gateway may not hold the VIP before its first check has passed. It remembers that in --state-dir, so that it can
//     restart while the API is down.
//   - A new holder moves the address at once. It then checks after 1, 2, 4, 4, … seconds, and repeats the move while
//     the address is elsewhere.
//   - After 10 seconds in which the checks pass and no packet is relayed to the holder, the VIP is "settled". Until then,
//     the cloud may accept the VIP's packets only from another gateway, so the holder also sends copies of them through the
//     other gateways. A settled holder stops that, and may use the BPF fast path.
//   - A settled holder checks every 30 seconds, multiplied by the number of VIPs. A relayed packet makes it check at
//     once, and outweighs the API's answer, because reads can be stale.
//   - A holder hands the VIP over if the cloud has not followed for 30 seconds. It judges by the API's answers, not
//     by the time alone. Otherwise gateways whose calls are delayed by the rate limit (below) would pass the VIP around
//     and never recover. Once the cloud has confirmed the holder, an outage of the API causes no handover.
//   - A standby checks every 5 minutes, so that expired credentials show before a failover.
//
// After an initial burst, a gateway runs the mover at most once in 15 seconds on average. In a simulation with constant
// faults, three gateways with up to 14 VIPs stay within Hetzner's 3,600 requests an hour.
//
// # The built-in movers
//
// Clouds throttle each API action separately, so a write may be accepted while the reads that look up resource IDs fail. A check
// therefore saves the IDs that a move needs. The movers use the saved IDs if a lookup fails or takes more than 3 seconds. A
// failover then needs only one write, and the holder's check needs only the one read that shows where the address is.
//
// Permissions and firewalls are checked only on a gateway that does not have the address. On the holder, a check that failed for
// such a reason would not report that the cloud delivers the address there.
package mover
