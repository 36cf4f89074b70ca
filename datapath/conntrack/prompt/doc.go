// Package prompt makes a pod send a packet on an idle TCP connection. If the connection was not replicated, a new
// holder creates its conntrack entry from that packet.
//
// The prompt is a SYN-ACK with a sequence number outside the window. The pod answers with an ACK and changes nothing (RFC 9293,
// section 3.10.7.4). A plain ACK would break the connections of a pod that does NAT in its own network namespace. Conntrack there
// translates a SYN-ACK without checking the window (tcp_conntracks, net/netfilter/nf_conntrack_proto_tcp.c). It would leave a
// plain ACK untranslated as invalid, and the pod would answer that with a reset. The prompt is sent by a packet socket, past the
// node's rules and conntrack.
//
// Conntrack takes a third equal ACK for a retransmission, and shortens the entry's timeout. A connection therefore gets only two
// prompts until its partner sends again. The exception is a connection that the holder has reported as missing from its table.
package prompt
