/* Definitions that the programs of nodes and of gateways share. */

#include <stdbool.h>
#include <stddef.h>

/* The kernel's headers are those of x86, and would order bit fields for a little-endian machine in every object. */
#if __BYTE_ORDER__ == __ORDER_BIG_ENDIAN__
#define _ASM_X86_BYTEORDER_H
#include <linux/byteorder/big_endian.h>
#endif

#include <linux/bpf.h>
#include <linux/errno.h>
#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/pkt_cls.h>
#include <linux/tcp.h>
#include <linux/udp.h>

#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

/* bpf_fib_lookup requires a licence that is compatible with the GPL. */
char _license[] SEC("license") = "Dual MIT/GPL";

#define AF_INET 2
#define AF_INET6 10

#define NEXT TC_ACT_UNSPEC /* TCX_NEXT: to other programs, and to netfilter */
#define DROP TC_ACT_SHOT   /* TCX_DROP */

#define SECOND 1000000000ull
/* How long the slow path's verdict on a flow stays valid. */
#define LEASE SECOND
/* A flow moves to the fast path after this many packets of its pod. The move costs agent and gateway as much as dozens
 * of fast packets save, and an HTTPS request has about a dozen. It must be a power of two. */
#define LONG 32

#define MOST_FLOWS (1 << 16) /* the least recently used are evicted, and learned again */

/* Several processors read and write a map element at the same time. ONCE accesses a field exactly once, in program
 * order. */
#define ONCE(x) (*(volatile typeof(x) *)&(x))

/* Aligns a struct, so that it is copied in words of eight bytes and not byte by byte. */
#define IN_WORDS __attribute__((aligned(8)))

/* An address of either family. IPv4 addresses are mapped into IPv6. */
struct address {
	__be32 words[4];
};

struct packet {
	__u32 at;      /* where the IP header begins */
	__u32 carried; /* where the TCP or UDP header begins */
	__u32 headers; /* length of both headers */
	__u32 ack;     /* of TCP */
	bool v6, reset;
	__u8 tos, ttl;
	__sum16 check; /* of IPv4's header */

	/* For the arguments of one helper call, which must stay off the stack: see scratch.h. */
	__u32 index;
	struct bpf_fib_lookup route IN_WORDS;
	__u64 room[18];
};

/* Returns the room as a pointer to the type. It has stale bytes, and lasts until the next ROOM. */
#define ROOM(p, type)                                                                                                  \
	({                                                                                                             \
		_Static_assert(sizeof(type) <= sizeof((p)->room), "no room");                                          \
		(type *)(p)->room;                                                                                     \
	})

/* Looks up an element of an array map. */
static __always_inline void *element(void *array, __u32 index, struct packet *p)
{
	p->index = index;
	return bpf_map_lookup_elem(array, &p->index);
}

enum kind {
	OTHER,   /* always takes the slow path */
	CARRIED, /* may take the fast path */
	ENDS,    /* begins or ends a connection */
};

struct count {
	__u64 packets, bytes; /* a GSO packet counts as its segments; bytes from the IP header on */
};

static __always_inline struct address mapped(__be32 ipv4)
{
	return (struct address){{0, 0, bpf_htonl(0xffff), ipv4}};
}

static __always_inline bool same(const struct address *a, const struct address *b)
{
	/* The last word is the most likely to differ. */
	return a->words[3] == b->words[3] && a->words[2] == b->words[2] && a->words[1] == b->words[1] &&
	       a->words[0] == b->words[0];
}

/* The verifier accepts a read of the context only if the whole offset is in the instruction. The compiler would
 * split the offset to share a part between reads, hence the assembly. */
#define READ_POINTER(skb, field)                                                                                       \
	({                                                                                                             \
		void *p;                                                                                               \
		asm volatile("%0 = *(u32 *)(%1 + %2)" : "=r"(p) : "r"(skb), "i"(offsetof(struct __sk_buff, field)));    \
		p;                                                                                                     \
	})

static __always_inline void *bytes_at(struct __sk_buff *skb, __u32 at)
{
	return READ_POINTER(skb, data) + at;
}

static __always_inline void *end_of(struct __sk_buff *skb)
{
	return READ_POINTER(skb, data_end);
}

/* Returns the size of a packet, or of each segment of a GSO packet. */
static __always_inline __u32 size_of(struct __sk_buff *skb, const struct packet *p)
{
	return skb->gso_size ? p->headers + skb->gso_size : skb->len - p->at;
}

/* Folds a sum into the 16 bits of an Internet checksum (RFC 1071). */
static __always_inline __u16 folded(__u64 sum)
{
	for (int i = 0; i < 3; i++)
		sum = (sum & 0xffff) + (sum >> 16);
	return sum;
}

static __always_inline bool count(void *counters, __u32 number, struct __sk_buff *skb, struct packet *p)
{
	struct count *c = element(counters, number, p);
	if (!c)
		return false;
	c->packets += skb->gso_segs ? skb->gso_segs : 1;
	c->bytes += skb->len - p->at;
	return true;
}
