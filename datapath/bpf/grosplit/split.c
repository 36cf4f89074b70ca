//go:build ignore

/* The kernel segments a tunnel packet from its inner MAC header on (__skb_udp_tunnel_segment), and GRO does not record
 * that header for VXLAN-GPE (vxlan_gpe_gro_complete). No BPF helper sets it.
 *
 * So the egress of lo declares everything between the outer IP header and the TCP header to be IP options. The kernel
 * then segments plain TCP, and copies the options into each segment. The ingress of lo makes tunnel headers of them
 * again. */

#include "../packet.h"

/* Values of skb->priority. RELAYED is split.Priority. */
#define RELAYED 0x53530002
#define DISGUISED 0x53530003

#define GPE_IPV4 bpf_htonl(0x0c000001)
#define GPE_IPV6 bpf_htonl(0x0c000002)

struct headers {
	struct iphdr outer;
	struct udphdr udp;
	__be32 gpe, vni;
	struct iphdr inner;
};

struct headers_v6 {
	struct ipv6hdr outer;
	union {
		struct udphdr udp;
		struct ipv6_opt_hdr options; /* in the place of the source port */
	};
	__be32 gpe, vni;
	struct ipv6hdr inner;
};

/* The headers are not on the stack. Without CAP_PERFMON, Linux 6.1 rejects a write to a part of a stack slot in which it
 * tracks a value ("attempt to corrupt spilled pointer on stack"). */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__uint(key_size, sizeof(__u32));
	__uint(value_size, sizeof(struct headers_v6));
} sally_headers SEC(".maps");

static __always_inline void *scratch(void)
{
	__u32 only = 0;
	return bpf_map_lookup_elem(&sally_headers, &only);
}

#define LOAD(skb, h) bpf_skb_load_bytes(skb, ETH_HLEN, h, sizeof(*h))
#define STORE(skb, h) (bpf_skb_store_bytes(skb, ETH_HLEN, h, sizeof(*h), 0) ? DROP : NEXT)

static __always_inline __u64 sum(void *from, __u32 size)
{
	return (__u32)bpf_csum_diff(NULL, 0, from, size, 0);
}

static __always_inline void set_length(struct iphdr *ip, __u32 size)
{
	ip->tot_len = bpf_htons(size);
	ip->check = 0;
	ip->check = ~folded(sum(ip, sizeof(*ip)));
}

static __always_inline int disguise(struct __sk_buff *skb, struct headers *h)
{
	if (LOAD(skb, h) || h->outer.ihl != 5 || h->outer.protocol != IPPROTO_UDP || h->gpe != GPE_IPV4 || h->inner.ihl != 5 ||
	    h->inner.protocol != IPPROTO_TCP || ETH_HLEN + offsetof(struct headers, inner) + bpf_ntohs(h->inner.tot_len) != skb->len)
		return NEXT;
	h->outer.ihl = sizeof(*h) / 4;
	h->outer.protocol = IPPROTO_TCP;
	h->inner.id = bpf_ntohs(h->inner.id) - bpf_ntohs(h->outer.id); /* the kernel counts up only the outer ID */
	skb->priority = DISGUISED;
	return STORE(skb, h);
}

static __always_inline int restore(struct __sk_buff *skb, struct headers *h)
{
	if (LOAD(skb, h))
		return DROP;
	__u32 size = skb->len - ETH_HLEN;
	h->outer.ihl = 5;
	h->outer.protocol = IPPROTO_UDP;
	set_length(&h->outer, size);
	h->udp.len = bpf_htons(size - sizeof(h->outer));
	h->udp.check = 0;
	h->inner.id = bpf_htons(h->inner.id + bpf_ntohs(h->outer.id));
	set_length(&h->inner, size - offsetof(struct headers, inner));
	return STORE(skb, h);
}

static __always_inline int disguise_v6(struct __sk_buff *skb, struct headers_v6 *h)
{
	if (LOAD(skb, h) || h->outer.nexthdr != IPPROTO_UDP || h->gpe != GPE_IPV6 || h->inner.nexthdr != IPPROTO_TCP ||
	    ETH_HLEN + sizeof(*h) + bpf_ntohs(h->inner.payload_len) != skb->len)
		return NEXT;
	h->outer.nexthdr = IPPROTO_DSTOPTS;
	h->udp.check = h->udp.source;
	h->options.nexthdr = IPPROTO_TCP;
	h->options.hdrlen = (sizeof(*h) - sizeof(h->outer)) / 8 - 1;
	skb->priority = DISGUISED;
	return STORE(skb, h);
}

/* Returns the sum of the pseudo header (RFC 8200, section 8.1). */
static __always_inline __u16 pseudo(struct ipv6hdr *ip)
{
	return folded(sum(&ip->saddr, 2 * sizeof(ip->saddr)) + ip->payload_len + bpf_htons(ip->nexthdr));
}

static __always_inline int restore_v6(struct __sk_buff *skb, struct headers_v6 *h)
{
	if (LOAD(skb, h))
		return DROP;
	h->outer.nexthdr = IPPROTO_UDP;
	h->udp.source = h->udp.check;
	h->udp.len = h->outer.payload_len;
	h->udp.check = 0;
	h->inner.payload_len = bpf_htons(skb->len - ETH_HLEN - sizeof(*h));
	/* A TCP segment with its checksum sums to the complement of its pseudo header. */
	h->udp.check = ~folded(pseudo(&h->outer) + sum(&h->udp, sizeof(*h) - sizeof(h->outer)) + (__u16)~pseudo(&h->inner));
	if (!h->udp.check) /* 0 would mean "no checksum" */
		h->udp.check = 0xffff;
	return STORE(skb, h);
}

SEC("tc")
int sally_disguise(struct __sk_buff *skb)
{
	if (skb->priority != RELAYED || !skb->gso_size)
		return NEXT;
	void *h = scratch();
	if (!h)
		return DROP;
	return skb->protocol == bpf_htons(ETH_P_IPV6) ? disguise_v6(skb, h) : disguise(skb, h);
}

SEC("tc")
int sally_restore(struct __sk_buff *skb)
{
	if (skb->priority != DISGUISED)
		return NEXT;
	skb->priority = RELAYED;
	void *h = scratch();
	if (!h)
		return DROP;
	return skb->protocol == bpf_htons(ETH_P_IPV6) ? restore_v6(skb, h) : restore(skb, h);
}
