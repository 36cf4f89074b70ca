// Package fastpath lets the packets of established connections bypass netfilter, on agents and on gateways. Nothing
// else depends on it: a failure is reported in the status, and the packets take the slow path.
//
// # Conntrack's timeouts
//
// Conntrack misses most packets of a connection on the fast path. Even with liberal window tracking, it uses the last
// sequence numbers that it saw to choose the timeout and to validate an RST. It may thus give an idle connection the
// 300 seconds for unacknowledged data.
//
// Agents and gateways therefore correct such entries once a minute, and at their start and exit, even with the fast path off.
// The same pass restores the timeouts that were shortened when package prompt made an idle pod send a packet. If
// nf_conntrack_tcp_timeout_unacknowledged or nf_conntrack_tcp_timeout_max_retrans is lowered, the interval is a fifth of the
// lower value. If a peer vanishes without a FIN or RST, its entry stays for the normal timeout, like that of an idle
// connection.
//
// The BPF programs report each further 256 MiB of a connection, so that a valid RST does not depend on the next pass.
// They also report RSTs, so that the entry of a reset connection is not prolonged.
package fastpath
