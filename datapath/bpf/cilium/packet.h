/* Reads the addresses and ports of a packet.
 *
 * Without CAP_PERFMON, verifiers before Linux 6.12 reject a second write of less than 8 bytes to a word of the stack.
 * So everything on the stack consists of whole words, and the programs are compiled without 32-bit registers.
 * Nested calls share 512 bytes of stack there, so calls go only two levels deep. */

#include <stdbool.h>

#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/pkt_cls.h>

#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define NEXT TC_ACT_UNSPEC
#define DROP TC_ACT_SHOT

#define SYN 0x02
#define ACK 0x10

/* Reads a field of the packet. The compiler would otherwise merge the reads of the two address families into one with a
 * variable offset, which older verifiers reject without CAP_PERFMON. */
#define READ(field)                                                                                                    \
	({                                                                                                             \
		__u32 value = field;                                                                                   \
		asm volatile("" : "+r"(value) : "i"(__COUNTER__));                                                     \
		value;                                                                                                 \
	})

enum { HOP_BY_HOP = 0, ROUTING = 43, FRAGMENT = 44, AUTHENTICATION = 51, ICMPV6 = 58, DESTINATION_OPTIONS = 60 };

/* Returns the word that two halves make in memory. */
static __always_inline __u64 pair(__u32 first, __u32 second)
{
#if __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__
	return (__u64)second << 32 | first;
#else
	return (__u64)first << 32 | second;
#endif
}

/* Returns a word that begins with a field of 16 bits. */
static __always_inline __u64 word_of(__be16 field)
{
	return pair(bpf_htonl((__u32)bpf_ntohs(field) << 16), 0);
}

/* IPv4 is mapped into IPv6. */
struct address {
	__u64 high, low;
};

static __always_inline struct address mapped(__be32 four)
{
	return (struct address){0, pair(bpf_htonl(0xffff), four)};
}

struct packet {
	struct address src, dst;
	__u64 sport, dport; /* in network byte order; of a ping: its identifier */
	__u64 id;           /* of a fragment */
	__u64 transport;    /* offset from the network header */
	__u64 protocol, flags;
	__u64 fragment, later; /* later: not the first fragment */
	/* The packet does not show its connection: it is a later fragment, an ICMP error, too short, or has IPv6
	 * extension headers. */
	__u64 unclear;
};

/* An IP header without options, and the ports after it. */
union headers {
	__u64 words[6];
	__be16 halves[24];
	__u8 bytes[48];
};

/* Copies the headers of an Ethernet frame of this type. Without CAP_PERFMON, older verifiers reject the bounds check
 * that direct packet access needs. */
static __always_inline bool peek(struct __sk_buff *skb, __u16 type, union headers *h)
{
	if (skb->protocol != bpf_htons(type))
		return false;
	__builtin_memset(h, 0, type == ETH_P_IP ? 24 : 48); /* newer verifiers do not count the helper's write */
	return !bpf_skb_load_bytes(skb, ETH_HLEN, h, type == ETH_P_IP ? 24 : 44);
}

/* Reads the flags of the TCP header at this offset from the IP header. It overwrites the first byte of scratch. */
static __always_inline bool may_be_syn(struct __sk_buff *skb, __u32 transport, union headers *scratch)
{
	return bpf_skb_load_bytes(skb, ETH_HLEN + transport + 13, scratch, 1) || scratch->bytes[0] & SYN;
}

/* Offsets are from the network header, so that devices without Ethernet need no other code. */
static __always_inline bool load(struct __sk_buff *skb, __u32 at, void *to, __u32 size)
{
	if (!bpf_skb_load_bytes_relative(skb, at, to, size, BPF_HDR_START_NET))
		return true;
	bpf_skb_pull_data(skb, skb->len < 128 ? skb->len : 128); /* the helper reads only the linear part */
	return !bpf_skb_load_bytes_relative(skb, at, to, size, BPF_HDR_START_NET);
}

static __always_inline bool read_network(struct __sk_buff *skb, struct packet *p)
{
	__u64 words[5] = {};
	__u32 *h = (__u32 *)words;
	__u8 *bytes = (__u8 *)h;
	__be16 *halves = (__be16 *)h;
	if (skb->protocol == bpf_htons(ETH_P_IP) && load(skb, 0, h, 20)) {
		p->src = mapped(h[3]), p->dst = mapped(h[4]);
		p->protocol = bytes[9], p->transport = (bytes[0] & 15) * 4, p->id = halves[2];
		p->fragment = halves[3] & bpf_htons(0x3fff), p->later = halves[3] & bpf_htons(0x1fff);
		return true;
	}
	if (skb->protocol != bpf_htons(ETH_P_IPV6) || !load(skb, 0, h, 40))
		return false;
	p->src = *(struct address *)&h[2], p->dst = *(struct address *)&h[6];
	p->protocol = bytes[6], p->transport = 40;
	if (p->protocol == FRAGMENT && load(skb, 40, h, 8)) {
		p->protocol = bytes[0], p->transport = 48, p->id = h[1];
		p->fragment = true, p->later = halves[1] & bpf_htons(0xfff8);
	}
	__u8 next = p->protocol;
	p->unclear = next == HOP_BY_HOP || next == ROUTING || next == FRAGMENT || next == AUTHENTICATION ||
		     next == DESTINATION_OPTIONS;
	return true;
}

static __always_inline bool has_ports(const struct packet *p)
{
	return p->protocol == IPPROTO_TCP || p->protocol == IPPROTO_UDP || p->protocol == IPPROTO_SCTP;
}

static __always_inline void read_transport(struct __sk_buff *skb, struct packet *p)
{
	__u64 words[2] = {};
	__be16 *h = (__be16 *)words;
	__u8 *bytes = (__u8 *)h;
	if (p->unclear || p->later) {
		p->unclear = true;
	} else if (has_ports(p)) {
		p->unclear = p->protocol == IPPROTO_TCP ? !load(skb, p->transport, h, 14) : !load(skb, p->transport, h, 4);
		p->sport = h[0], p->dport = h[1], p->flags = bytes[13];
	} else if (p->protocol == IPPROTO_ICMP || p->protocol == ICMPV6) {
		bool read = load(skb, p->transport, h, 6);
		bool ping = p->protocol == ICMPV6 ? bytes[0] == 128 || bytes[0] == 129 : bytes[0] == 8 || bytes[0] == 0;
		p->unclear = !read || !ping, p->sport = p->dport = h[2];
	}
}

static __always_inline bool is_recent(__u64 time, __u64 lasts)
{
	return (__s64)(bpf_ktime_get_ns() - time) < (__s64)lasts;
}

static __always_inline bool add_ethernet(struct __sk_buff *skb)
{
	__u64 type = word_of(skb->protocol);
	return !bpf_skb_change_head(skb, ETH_HLEN, 0) && !bpf_skb_store_bytes(skb, 2 * ETH_ALEN, &type, 2, 0);
}

/* Replaces the source port and the destination of a TCP or UDP packet in an Ethernet frame. */
static __always_inline bool translate(struct __sk_buff *skb, struct packet *p, __be16 sport, struct address dst)
{
	bool udp = p->protocol == IPPROTO_UDP;
	__u32 diff = bpf_csum_diff((__be32 *)&p->dst, sizeof(dst), (__be32 *)&dst, sizeof(dst), 0);
	__u64 port = word_of(sport);
	__u32 transport = ETH_HLEN + p->transport, checksum = transport + (udp ? 6 : 16), flags = udp ? BPF_F_MARK_MANGLED_0 : 0;
	if (bpf_l4_csum_replace(skb, checksum, 0, diff, flags | BPF_F_PSEUDO_HDR) ||
	    bpf_l4_csum_replace(skb, checksum, p->sport, sport, flags | sizeof(sport)) ||
	    bpf_skb_store_bytes(skb, transport, &port, sizeof(sport), 0))
		return false;
	if (skb->protocol == bpf_htons(ETH_P_IP))
		return !bpf_l3_csum_replace(skb, ETH_HLEN + 10, 0, diff, 0) && !bpf_skb_store_bytes(skb, ETH_HLEN + 16, (__be32 *)&dst + 3, 4, 0);
	return !bpf_skb_store_bytes(skb, ETH_HLEN + 24, &dst, sizeof(dst), BPF_F_RECOMPUTE_CSUM);
}
