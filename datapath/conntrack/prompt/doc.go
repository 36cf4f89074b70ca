// Package prompt makes a pod send an ACK on an idle TCP connection. After a failover, the new holder may lack the connection's
// conntrack entry, because the entry was not replicated to it. The holder then creates the entry from that ACK.
//
// A "prompt" is the packet that the node sends to the pod for this purpose: a SYN-ACK with a sequence number outside the window.
// The pod answers with an ACK and changes nothing (RFC 9293, section 3.10.7.4). The prompt is sent by a packet socket, so it
// bypasses the node's netfilter rules and conntrack.
//
// A plain ACK as the prompt would break the connections of a pod that does NAT in its own network namespace. Conntrack there
// would find that ACK invalid and not apply NAT to it, and the pod would answer with a reset. Conntrack does not check the
// window of a SYN-ACK (tcp_conntracks, net/netfilter/nf_conntrack_proto_tcp.c).
//
// The node's conntrack treats a third equal ACK from the pod as a retransmission, and shortens the entry's timeout. Callers
// therefore send only two prompts until the partner sends again (see conntrack.Entry.Promptable). They exceed that limit only
// if the holder has reported that it has no entry for the connection.
package prompt
