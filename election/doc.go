// Package election decides which member of a group holds each VIP. Two members never hold one VIP at the same instant,
// whatever is lost, delayed, paused or partitioned.
//
// A holder has a lease: a quorum of voters has promised to support no other member for some time. The holder acts for a
// shorter time, counted from when it asked. Safety rests on those promises, and on clocks that run at nearly the right
// rate. The clocks need not agree. A restarted voter abstains until any promise that it may have made has ended. Terms
// only order messages, and are not stored on disk.
//
// The package is pure: the caller feeds time, messages and randomness to a Machine and carries out what it returns.
//
// docs/design.md walks through the lease. voter.go makes the promises, quorum.go works out the lease from them, and holder.go
// renews it. A member campaigns, or "stands", by asking first for pre-votes and then for binding votes. It has a "seat" if its
// vote counts. A "hello" is the periodic message with its voters and VIPs.
//
// # Different settings
//
// Each voter promises its own lease, and the holder relies on each promise for just that long. Timings may therefore
// differ, and the timing auto needs no agreement. A promise never shrinks, and a pause of the voter postpones its end.
//
// A member may restart with a shorter timing than it had promised. It therefore stores the length of its promises, and
// abstains for that long (memory.go). Without the file it abstains for 5 s, or until it has received the timing of
// every voter. A pod that returns to an earlier node trusts the file there.
//
// Members with different lists of VIPs count each other's votes, or adding a VIP would cause an outage. Readiness
// compares a member's list with that of holders that started earlier, because in a rollout these still run the
// configuration that works.
//
// While the voters change, a quorum is a majority of both the old and the new list, until every old voter is known to
// have the new list (change.go). If the old list has only one voter, it has no majority while that voter restarts. Such
// a voter therefore counts as having the new list as soon as it announces its stop.
//
// # Two holders
//
// If the assumptions fail, two holders can meet (rival.go). The one with more replicas, or else with the newer term,
// objects to the other's heartbeat, and announces the VIP again when the other has let go. A heartbeat alone could be a
// replay. It deposes a holder only if it keeps coming for two leases from a member with other voters, such as one
// that cannot hear the objection.
//
// # Who becomes a candidate first
//
// A member that has started, and has not yet received a VIP's connections, waits half a second longer than the others.
// A member is impaired if a fault of its host harms the VIP's traffic, and then it waits for all healthy members
// (impaired.go).
//
// An impaired holder hands over after 1.5 s. That time lets the others find the faults that they share, and it doubles
// with each repeat. The successor's faults must be a strict subset of the holder's, so a shared fault moves nothing and
// hides no other fault. Some faults show only on a holder. A member reports such a fault for five minutes after the VIP
// has left, or the VIP would move for ever. A holder with another kind of fault still tries that member, which may have
// been repaired.
//
// The evidence of a fault can have a harmless cause: a missing route to a destination that no pod uses, a view that
// lags, a firewall rule against the only traffic, or a wrong clock beside a token's expiry. Such a mistake costs only a
// handover, which keeps the connections.
//
// A member rejects an unknown field. So faults, a holder's uptime and a digest of its VIPs travel in fields that have
// another meaning in other messages. Key 12 of a message is reserved for further facts that safety does not depend on.
//
// # Spreading
//
// Spreading evens out the VIPs among the members, and needs no message of its own. Each holder considers only its own
// VIPs, and moves one by an ordinary handover, so one ineligible member blocks no other move. A move must lower the sum
// of the squares of how many VIPs each member holds of each pool. If that sum stays the same, the move must lower the
// same sum over all used VIPs. A series of such moves always ends.
//
// Nothing is spread until all members have been up for the delay, and a VIP stays with a new holder for as long. Moves
// are a sixth of the delay apart. A flapping host must soon get no more VIPs. So each further failover within 60 delays
// doubles the wait, and each time that an impaired member has to give VIPs away quadruples its wait, up to 60 delays.
//
// The members take turns, counted from the last change of holder, which all of them have seen. If two still move at
// once, a later move corrects the result.
//
// # The exhaustive search
//
// explore_test.go runs the Machine through every schedule with a bounded number of faults: lost or late messages, cuts,
// pauses, and restarts with other flags. Each search starts from a prepared situation, such as a handover or a change
// of the voters, and covers two to three leases. The short tests allow one further fault, and the long tests two. Clock
// drift and duplicates are left to the random simulation.
package election
