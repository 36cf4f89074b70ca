// Package replication keeps the connections of every VIP in the kernels of all gateways. A gateway publishes the connections
// of the VIPs that it holds, and follows the holder of each other VIP.
//
// Events are batched for 4 ms at 400 or more per second, and for 45 ms at 1,000 or more new connections per second. The
// longer interval more than halves the cost of short connections on all gateways. The end of a connection waits up to
// 25 ms for the next batch. If the holder dies meanwhile, the standbys only keep that entry until it expires.
//
// A conntrack dump delays packets by milliseconds, so replication does not dump the table while a VIP moves.
//
// A connection from a block's address is replicated with that address, because its route may have another by now.
package replication
