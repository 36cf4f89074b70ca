// Package sockops shortens the retransmission timeouts of the connections that go through a VIP, because packets can be lost
// while the VIP moves. However short the move was, TCP would wait a second to resend a SYN, and 200 ms to resend data, such as
// a request. A small BPF program supplies the SYN's timeout when the kernel asks for it (BPF_SOCK_OPS_TIMEOUT_INIT), and only
// for the SYNs of selected pods to their routes' destinations.
//
// The program lives as long as the process that attached it, and leaves nothing behind.
//
// A SYN also gets more retries, so that a connection attempt does not give up sooner than usual. For data, the program lowers
// the connection's minimum RTO. It also sets TCP_THIN_LINEAR_TIMEOUTS, so that the timeout starts doubling only after six
// retries.
package sockops
