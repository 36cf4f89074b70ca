// Package election decides which gateway, called a member here, holds each VIP. Two members never hold one VIP at the same
// instant, whatever is lost, delayed, paused or partitioned.
//
// A holder has a lease: a quorum of voters has promised to support no other member for some time. The holder uses the VIP for a
// slightly shorter time, counted from when it asked for the promises. Safety rests on those promises, and on clocks that run at
// nearly the right rate. The clocks need not agree. A restarted voter abstains until any promise that it may have made has
// ended. Terms only order messages, and are not stored on disk.
//
// The package is pure: the caller feeds time, messages and randomness to a Machine and carries out what it returns.
//
// docs/design.md walks through the lease. voter.go makes the promises, quorum.go works out the lease from them, and holder.go
// renews it. A member campaigns, or "stands", by asking first for pre-votes and then for binding votes. A member has a "seat"
// if its vote counts. A "hello" is the periodic message in which a member lists its voters and VIPs. A "timing" is a member's
// lease length and heartbeat interval (Timing).
//
// # Different settings
//
// Each voter promises its own lease, and the holder relies on each promise for just that long. Timings may therefore differ,
// and a lease that adapts to pauses (adapt.go) needs no agreement. A promise never shrinks, and a pause of the voter postpones
// its end.
//
// A member may restart with a shorter lease than its previous run had promised. It therefore stores the length of its promises in
// a file, and abstains for that long after a restart (restart.go). Without the file it abstains for 5 s, or until it has received
// the timing of every voter. The file is on the node. If a gateway's pod moves to another node and later returns, it trusts the
// old file, which may be out of date.
//
// Members with different lists of VIPs count each other's votes, or adding a VIP would cause an outage. A gateway's readiness
// check compares its list with that of the holders that started before it. In a rollout, those holders still run the old
// configuration, which is known to work.
//
// While the voters change, a quorum is a majority of both the old and the new list, until every old voter is known to
// have the new list (change.go). If the old list has only one voter, it has no majority while that voter restarts. Such
// a voter therefore counts as having the new list as soon as it announces its stop.
//
// # Two holders
//
// If the assumptions fail, two holders can meet (rival.go). The one that is configured with more replicas wins, or else the one
// with the newer term. The winner objects to the loser's heartbeat, and announces the VIP again when the loser has let go. A
// rival's heartbeat alone deposes nobody, because it could be a replay. But a rival that cannot hear this holder never objects.
// So a holder also gives up if a rival with another list of voters keeps sending heartbeats for two leases.
//
// # Who becomes a candidate first
//
// A member that has started, and has not yet received the conntrack entries of a VIP, waits half a second longer than the
// others. A member is impaired if a fault of its host harms the VIP's traffic, and then it waits for all healthy members
// (impaired.go).
//
// An impaired holder hands over after 1.5 s. In that time the others can find out whether they have the same fault. The time
// doubles with each further handover for a fault. The next holder's faults must be a strict subset of the present holder's. So a
// fault that all members share moves no VIP, and does not prevent a move for another fault. Some faults show only on a holder. A
// member reports such a fault for five minutes after the VIP has left, or it would look healthy again and the VIP would move back
// and forth for ever. That report may be out of date, so a holder that has no such fault itself ignores it.
//
// The evidence of a fault can have a harmless cause: a missing route to a destination that no pod uses, cached cluster state
// that lags, a firewall rule that blocks the only traffic there is, or a wrong clock that makes a token look expired. Such a
// mistake costs only a handover, which keeps the connections.
//
// A member rejects a message with a field that it does not know, so a new field would break a group of mixed releases. That is
// why faults, a holder's uptime and a digest of its settings travel in fields that have another meaning in other messages. The
// exception is CBOR key 12, which has the facts that safety does not depend on (Hints). A member ignores unknown ones.
//
// # Spreading
//
// Spreading evens out the VIPs among the members, and needs no message of its own. Each holder considers only its own VIPs, and
// moves one by an ordinary handover, so one ineligible member blocks no other move. A pool is the set of VIPs of one route.
// Imbalance is measured as a sum of squares: members that hold 3, 1 and 0 VIPs of a pool score 10, and with 2, 1 and 1 they score
// 6. A move is allowed if it lowers the total score of all pools. A move that leaves this total the same is allowed if it lowers
// the score of all used VIPs, taken as one pool. A series of such moves always ends.
//
// One delay (Config.SpreadDelay) paces the spreading. Nothing is spread until all members have been up for that long, and a VIP
// stays with a new holder for as long. Moves are a sixth of the delay apart. A flapping host must soon get no more VIPs, so the
// wait grows, up to 60 delays. Each further failover within 60 delays doubles it. Each time that an impaired member has to give
// VIPs away, the wait for that member is quadrupled.
//
// The members take turns to move a VIP, counted from the last change of holder, which all of them have seen. If two still move
// at once, a later move corrects the result.
//
// # The exhaustive search
//
// explore_test.go runs the Machine through every schedule with a bounded number of faults: lost or late messages, partitions,
// pauses, and restarts with other flags. Each search starts from a prepared situation, such as a handover or a change of the
// voters, and covers two to three leases. The short tests allow one further fault, and the long tests two. Clock drift and
// duplicates are left to the random simulation.
package election
