// Package sockops shortens the retransmission timeouts of steered connections, for the packets that are lost while a
// VIP moves. However short the move was, TCP would wait a second to resend a SYN, and 200 ms to resend a request. A
// small BPF program supplies the timeout when the kernel asks for it (BPF_SOCK_OPS_TIMEOUT_INIT), and only for the SYNs
// of selected pods to their routes' destinations.
//
// The program lives as long as the process that attached it, and leaves nothing behind.
//
// A SYN also gets more retries, so that a connection attempt does not give up sooner than usual. A request's timeout
// starts doubling only after six retries.
package sockops
