// Package replication keeps the connections of every VIP in the kernels of all gateways. A gateway publishes the connections
// of the VIPs that it holds, and follows the holder of each other VIP.
//
// # The entries of a standby
//
// A TCP connection is replicated once it is established, and a UDP flow or a ping after the first reply. Other
// protocols are not replicated. A half-open connection recovers by its own retransmission.
//
// A standby sees no packets that would refresh its entries, so they get a timeout of at least a day. A new holder
// restores the normal timeouts.
//
// Each gateway knows its position: the number of the election (the term), and the last batch that it received. A
// standby that joins or falls behind gets a snapshot, unless the holder still has every batch after that standby's
// position. A new holder fetches missing entries from a standby that is ahead.
//
// Deleting a pod or a route ends its connections on every gateway, except those that another route allows with the same
// source. Only agents reset a deleted route's connections, because a gateway whose view lags cannot tell a deleted
// route from a new one.
//
// # Cost
//
// Events are batched for 4 ms at 400 or more per second, and for 45 ms at 1,000 or more new connections per second. The
// longer interval more than halves the cost of short connections on all gateways. The end of a connection waits up to
// 25 ms for the next batch. If the holder dies meanwhile, the standbys only keep that entry until it expires.
//
// A conntrack dump delays packets by milliseconds, so replication does not dump the table while a VIP moves.
//
// # Blocks
//
// A connection from a block's address is replicated with that address, because its route may have another by now.
package replication
