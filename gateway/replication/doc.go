// Package replication copies the conntrack entries of every VIP to the kernels of all gateways, so that connections survive a
// failover. A gateway sends a stream of changes for each VIP that it holds, and receives the holder's stream for each other
// VIP.
//
// # The entries of a standby
//
// A TCP connection is replicated once it is established, and a UDP flow or a ping after the first reply. Other
// protocols are not replicated. A half-open connection recovers by its own retransmission.
//
// A standby sees no packets that would refresh its entries, so they get a timeout of at least a day. A new holder
// restores the normal timeouts.
//
// Changes travel in numbered batches. Each gateway knows its position: the number of the election (the term), and the last
// batch that it received. A standby that joins or falls behind gets a snapshot of all entries, unless the holder still has
// every batch after that standby's position. A new holder fetches missing entries from a standby that is ahead.
//
// Deleting a pod or a route ends its connections on every gateway, except those that another route allows with the same egress
// IP. Only agents send TCP resets for a deleted route's connections. Gateways do not, because a gateway whose cached cluster
// state lags cannot tell a deleted route from a new one that it has not seen yet.
//
// A standby's cached cluster state may lag too. A standby that has ended a connection is not in sync until the holder has ended it
// too, or has sent it again. If the holder keeps the connection, the standby asks for a snapshot (disputes.go).
//
// # Cost
//
// From 400 conntrack events per second, a batch collects the events of 4 ms. From 1,000 new connections per second, it collects
// those of 45 ms. The longer interval more than halves the cost of short connections on all gateways. The end of a
// connection waits up to 250 ms for a new connection to share a batch with. If the holder dies meanwhile, the only harm is that
// the standbys keep those entries until they expire.
//
// A batch is safe once it is in the standby's socket. So a standby reads only every 250 ms, merges the batches, and answers once.
// It reads at once if the holder's heartbeat is overdue, in a handover, and when its stream ends.
//
// A conntrack dump delays packets by milliseconds, so replication does not dump the table while a VIP moves.
//
// # Blocks
//
// A block is a CIDR of further egress IPs that moves with a VIP. A connection that is SNATed to such an address is replicated
// with that address. A standby cannot derive it from the connection's route, which may use another address by now.
package replication
