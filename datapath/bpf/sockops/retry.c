//go:build ignore

#include <stdbool.h>

#include <linux/bpf.h>
#include <linux/in.h>
#include <linux/tcp.h>

#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define MAX_TCP_SYNCNT 127 /* include/net/tcp.h */
#define PORT_RANGES 8      /* portRanges of maps.go */
#define EXCEPTIONS 0x7fffffff /* exceptions of maps.go */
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

/* The arguments of helpers, each in stack slots of its own. Without CAP_PERFMON, the verifier of Linux 6.1 rejects a
 * second write of less than 8 bytes to a slot ("attempt to corrupt spilled pointer on stack"). */
struct arguments {
	__u64 pod[2];         /* struct address */
	__u64 destination[3]; /* struct destination */
	__u64 option;         /* an int for bpf_setsockopt */
	union {               /* from bpf_getsockopt */
		__u64 slot;
		int value;
	} retries;
};

/* Writes two words to a slot with one instruction. */
static __always_inline void put(volatile __u64 *slot, __u32 first, __u32 second)
{
#if __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__
	*slot = (__u64)second << 32 | first;
#else
	*slot = (__u64)first << 32 | second;
#endif
}

static __always_inline bool set_option(struct bpf_sock_ops *socket, struct arguments *a, int name, int value)
{
	put(&a->option, value, 0);
	return bpf_setsockopt(socket, IPPROTO_TCP, name, &a->option, sizeof(int)) >= 0;
}

/* The kernel calls the program just before it sends a SYN, when the addresses are known. It also calls it at each
 * retransmission, when packets_out is set (retransmits_timed_out, net/ipv4/tcp_timer.c), and for servers' SYN-ACKs,
 * whose sockets are in another state. */
static __always_inline bool sends_first_syn(struct bpf_sock_ops *socket)
{
	return socket->op == BPF_SOCK_OPS_TIMEOUT_INIT && socket->state == BPF_TCP_SYN_SENT && !socket->packets_out;
}

/* The socket is volatile, because the kernel lets a program read its addresses only 4 bytes at a time. */
static __always_inline bool of_a_route(volatile struct bpf_sock_ops *socket, struct arguments *a)
{
	put(&a->pod[0], socket->local_ip6[0], socket->local_ip6[1]);
	put(&a->pod[1], socket->local_ip6[2], socket->local_ip6[3]);
	__u32 *class = bpf_map_lookup_elem(&sally_pods, a->pod);
	if (!class)
		return false;
	put(&a->destination[0], 8 * (sizeof(struct destination) - sizeof(__u32)), *class);
	put(&a->destination[1], socket->remote_ip6[0], socket->remote_ip6[1]);
	put(&a->destination[2], socket->remote_ip6[2], socket->remote_ip6[3]);
	struct ports *ports = bpf_map_lookup_elem(&sally_dests, a->destination);
	if (!ports)
		return false;
	put(&a->destination[0], 8 * (sizeof(struct destination) - sizeof(__u32)), EXCEPTIONS);
	if (bpf_map_lookup_elem(&sally_dests, a->destination))
		return false;
	__u32 port = bpf_ntohl(socket->remote_port);
	for (int i = 0; i < PORT_RANGES; i++)
		if (ports->ranges[i].first <= port && port <= ports->ranges[i].last)
			return true;
	return false;
}

/* A connection that tries sooner must not give up sooner. */
static __always_inline bool raise_retries(struct bpf_sock_ops *socket, struct arguments *a)
{
	put(&a->retries.slot, 0, 0); /* newer verifiers want the buffer initialised */
	if (bpf_getsockopt(socket, IPPROTO_TCP, TCP_SYNCNT, &a->retries, sizeof(int)) < 0)
		return false;
	int retries = a->retries.value + more_retries;
	if (retries > MAX_TCP_SYNCNT)
		retries = MAX_TCP_SYNCNT;
	return set_option(socket, a, TCP_SYNCNT, retries);
}

/* Lowers the minimum RTO. Linear timeouts keep the wait from doubling during the first retransmissions, while a VIP
 * moves. */
static __always_inline bool ask_sooner(struct bpf_sock_ops *socket, struct arguments *a)
{
	return set_option(socket, a, TCP_BPF_RTO_MIN, least_wait) && set_option(socket, a, TCP_THIN_LINEAR_TIMEOUTS, 1);
}

/* Tells the kernel how long a connection waits before it sends its SYN again. */
SEC("sockops")
int sally_syn_retry(struct bpf_sock_ops *socket)
{
	struct arguments a;
	if (sends_first_syn(socket) && of_a_route(socket, &a)) {
		if (least_wait)
			__sync_fetch_and_add(ask_sooner(socket, &a) ? &asking : &refused, 1);
		if (!first_wait)
			return 1;
		if (raise_retries(socket, &a)) {
			socket->reply = first_wait;
			__sync_fetch_and_add(&sooner, 1);
		} else {
			__sync_fetch_and_add(&refused, 1);
		}
	}
	return 1; /* any other value tells the kernel that the program failed */
}
