// Package fastpath lets the packets of established connections bypass netfilter, on agents and on gateways. Nothing
// else depends on it: a failure is reported in the status, and the packets take the slow path.
//
// # Conntrack's timeouts
//
// Conntrack misses most packets of a connection on the fast path. Even with its TCP window checks turned off, conntrack uses
// the last sequence numbers that it saw to choose the timeout and to validate an RST. It may thus believe that an idle
// connection has unacknowledged data, and expire the entry after 300 seconds instead of days.
//
// Agents and gateways therefore correct such entries once a minute, and at their start and exit, even with the fast path off.
// The same pass repairs another case: after a failover, package conntrack/prompt makes idle pods send an ACK, which also
// shortens an entry's timeout. If nf_conntrack_tcp_timeout_unacknowledged or nf_conntrack_tcp_timeout_max_retrans is below its
// default, the interval between passes is a fifth of the lower value. If a peer vanishes without a FIN or RST, its entry stays
// for the normal timeout, like that of an idle connection.
//
// Conntrack may also reject a valid RST, if the sequence numbers have moved far since it last saw them. So the BPF programs
// report a connection after every 256 MiB, and its entry is corrected at once instead of at the next pass. They also report
// RSTs, so that the entry of a reset connection is not prolonged.
package fastpath
