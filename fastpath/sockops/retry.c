//go:build ignore

#include <stdbool.h>

#include <linux/bpf.h>
#include <linux/in.h>
#include <linux/tcp.h>

#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define MAX_TCP_SYNCNT 127 /* include/net/tcp.h */
#define PORT_RANGES 8      /* portRanges of maps.go */
#define TCP_BPF_RTO_MIN 1004
#define TCP_THIN_LINEAR_TIMEOUTS 16

char _license[] SEC("license") = "Apache-2.0";

const volatile __u32 first_wait;   /* before the second SYN, in jiffies; 0: unchanged */
const volatile __u32 more_retries; /* extra SYNs, so that a connection gives up no sooner */

const volatile __u32 least_wait;   /* minimum RTO of an established connection, in µs; 0: unchanged */

/* Counters of routes' connections: those with a shorter SYN wait, those with a lower minimum RTO, and those for
 * which the kernel refused a setting. */
__u64 sooner, asking, refused;

/* An IPv4 address is mapped into IPv6, whichever family the socket has (sk_daddr_set and
 * sk_rcv_saddr_set, include/net/inet_sock.h). */
struct address {
	__u32 words[4];
};

struct destination { /* struct bpf_lpm_trie_key */
	__u32 bits;
	__u32 class;
	struct address address;
};

/* An unused range has first > last. */
struct ports {
	struct {
		__u16 first, last;
	} ranges[PORT_RANGES];
};

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(max_entries, 1 << 16);
	__type(key, struct address);
	__type(value, __u32);
} sally_pods SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_LPM_TRIE);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(max_entries, 1 << 20);
	__type(key, struct destination);
	__type(value, struct ports);
} sally_dests SEC(".maps");

/* The kernel calls the program just before it sends a SYN, when the addresses are known. It also calls it at each
 * retransmission, when packets_out is set (retransmits_timed_out, net/ipv4/tcp_timer.c), and for servers' SYN-ACKs,
 * whose sockets are in another state. */
static __always_inline bool sends_first_syn(struct bpf_sock_ops *socket)
{
	return socket->op == BPF_SOCK_OPS_TIMEOUT_INIT && socket->state == BPF_TCP_SYN_SENT && !socket->packets_out;
}

static __always_inline bool of_a_route(struct bpf_sock_ops *socket)
{
	struct address pod = {{socket->local_ip6[0], socket->local_ip6[1], socket->local_ip6[2], socket->local_ip6[3]}};
	__u32 *class = bpf_map_lookup_elem(&sally_pods, &pod);
	if (!class)
		return false;
	struct destination to = {
		.bits = 8 * (sizeof(to) - sizeof(to.bits)),
		.class = *class,
		.address = {{socket->remote_ip6[0], socket->remote_ip6[1], socket->remote_ip6[2], socket->remote_ip6[3]}},
	};
	struct ports *ports = bpf_map_lookup_elem(&sally_dests, &to);
	if (!ports)
		return false;
	__u32 port = bpf_ntohl(socket->remote_port);
	for (int i = 0; i < PORT_RANGES; i++)
		if (ports->ranges[i].first <= port && port <= ports->ranges[i].last)
			return true;
	return false;
}

/* A connection that tries sooner must not give up sooner. */
static __always_inline bool raise_retries(struct bpf_sock_ops *socket)
{
	int retries = 0;
	if (bpf_getsockopt(socket, IPPROTO_TCP, TCP_SYNCNT, &retries, sizeof(retries)) < 0)
		return false;
	retries += more_retries;
	if (retries > MAX_TCP_SYNCNT)
		retries = MAX_TCP_SYNCNT;
	return bpf_setsockopt(socket, IPPROTO_TCP, TCP_SYNCNT, &retries, sizeof(retries)) >= 0;
}

/* Lowers the minimum RTO. Linear timeouts keep the wait from doubling during the first retransmissions, while a VIP
 * moves. */
static __always_inline bool ask_sooner(struct bpf_sock_ops *socket)
{
	int on = 1, least = least_wait;
	return bpf_setsockopt(socket, IPPROTO_TCP, TCP_BPF_RTO_MIN, &least, sizeof(least)) >= 0 &&
	       bpf_setsockopt(socket, IPPROTO_TCP, TCP_THIN_LINEAR_TIMEOUTS, &on, sizeof(on)) >= 0;
}

/* Tells the kernel how long a connection waits before it sends its SYN again. */
SEC("sockops")
int sally_syn_retry(struct bpf_sock_ops *socket)
{
	if (sends_first_syn(socket) && of_a_route(socket)) {
		if (least_wait)
			__sync_fetch_and_add(ask_sooner(socket) ? &asking : &refused, 1);
		if (!first_wait)
			return 1;
		if (raise_retries(socket)) {
			socket->reply = first_wait;
			__sync_fetch_and_add(&sooner, 1);
		} else {
			__sync_fetch_and_add(&refused, 1);
		}
	}
	return 1; /* any other value tells the kernel that the program failed */
}
