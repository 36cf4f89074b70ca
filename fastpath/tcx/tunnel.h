/* The tunnel between nodes and gateways: VXLAN-GPE, for each family over its own. Packets may come and go past its
 * device, but for large ones that leave over IPv6: there UDP must have a sum, and each segment another. */

/* The tunnel as tcx.Device has it. */
const volatile struct {
	__u32 interface;
	__u32 underlay; /* by which tunnel packets may come and go past the host's netfilter; 0: none may */
	__u32 mtu, mtu_v6; /* of what it carries */
	__u32 vni;
	struct address local, local_v6;
	__be16 port;
	__u16 first_port, ports; /* of which the source ports are */
	__u8 ttl;
} tunnel;

struct ends {
	struct address far, near;
} IN_WORDS;

/* In tc_index it tells the programs at the ways out what one of the same process sent there. Each process has its own, for
 * a packet keeps it on its way to another host of the same kernel. */
#define OURS ((__u16)seal | 1)

static __always_inline bool is_ours(struct __sk_buff *skb)
{
	return skb->tc_index == OURS;
}

/* Both take what aligns the header behind that of Ethernet. */
struct outer {
	__u16 _;
	struct ethhdr ethernet;
	struct iphdr ip;
	struct udphdr udp;
	struct gpe gpe;
};

struct outer_v6 {
	__u16 _;
	struct ethhdr ethernet;
	struct ipv6hdr ip;
	struct udphdr udp;
	struct gpe gpe;
};

/* The outer header can say no more. TCP's large packets come within some hundred bytes of it. */
#define MOST_SIZE (0xffff - AROUND + ETH_HLEN)
#define MOST_SIZE_V6 (0xffff - AROUND_V6 + ETH_HLEN)

static __always_inline bool is_tunnels(struct __sk_buff *skb, const struct udphdr *udp, __be32 flags)
{
	const struct gpe *gpe = (void *)(udp + 1);
	return (void *)(gpe + 1) <= end_of(skb) && udp->dest == tunnel.port && gpe->flags == flags &&
	       gpe->vni == bpf_htonl(tunnel.vni << 8);
}

/* Tells whether a packet is the tunnel's, on the underlay, and the ends that it goes between. */
static __always_inline bool on_wire(struct __sk_buff *skb, bool leaves, struct ends *ends)
{
	struct address from, to;
	if (is_ipv6(skb)) {
		struct ipv6hdr *ip = bytes_at(skb, ETH_HLEN);
		if ((void *)(ip + 1) > end_of(skb) || ip->version != 6 || ip->nexthdr != IPPROTO_UDP ||
		    !is_tunnels(skb, (void *)(ip + 1), IN_GPE_V6))
			return false;
		__builtin_memcpy(&from, &ip->saddr, sizeof(from));
		__builtin_memcpy(&to, &ip->daddr, sizeof(to));
	} else {
		struct iphdr *ip = bytes_at(skb, ETH_HLEN);
		struct udphdr *udp = (void *)(ip + 1);
		if (!is_ipv4(skb) || (void *)(udp + 1) > end_of(skb) || !is_plain(ip) || ip->protocol != IPPROTO_UDP ||
		    udp->check || !is_tunnels(skb, udp, IN_GPE))
			return false;
		from = mapped(ip->saddr);
		to = mapped(ip->daddr);
	}
	ends->far = leaves ? to : from;
	ends->near = leaves ? from : to;
	return true;
}

/* What the header behind that of Ethernet tells of congestion. */
static __always_inline __u8 congestion_of(struct __sk_buff *skb)
{
	__u8 *second = bytes_at(skb, ETH_HLEN + 1);
	if ((void *)(second + 1) > end_of(skb))
		return 3;
	return (is_ipv6(skb) ? *second >> 4 : *second) & 3;
}

/* BPF_F_ADJ_ROOM_DECAP_L4_UDP, which older headers lack: a large packet loses its marks of a tunnel. */
#define DECAPSULATED (1ull << 10)

/* Tells whether the kernel knows that flag. It refuses an unknown one before it looks at the length, which here is more
 * than any packet has (bpf_skb_adjust_room, net/core/filter.c). */
static __always_inline bool opens_large(struct __sk_buff *skb)
{
	return bpf_skb_adjust_room(skb, -(1 << 30), BPF_ADJ_ROOM_MAC, DECAPSULATED) == -EFAULT;
}

/* Tells whether a large packet of the tunnel is one segment of TCP. The kernel may also put whole tunnel packets
 * together, each with its headers (rx-udp-gro-forwarding). */
static __always_inline bool is_one_segment(struct __sk_buff *skb)
{
	if (is_ipv6(skb)) {
		struct ipv6hdr *ip = bytes_at(skb, ON_WIRE_V6);
		return (void *)(ip + 1) <= end_of(skb) && ip->nexthdr == IPPROTO_TCP &&
		       ON_WIRE_V6 + sizeof(*ip) + bpf_ntohs(ip->payload_len) == skb->len;
	}
	struct iphdr *ip = bytes_at(skb, ON_WIRE);
	return (void *)(ip + 1) <= end_of(skb) && ip->protocol == IPPROTO_TCP && ON_WIRE + bpf_ntohs(ip->tot_len) == skb->len;
}

/* Tells whether a packet came by the tunnel and can be opened here. Others are left to the tunnel's device, as is one
 * that tells of congestion on the way, which is to be told inside. */
static __always_inline bool came_on_wire(struct __sk_buff *skb, struct ends *ends)
{
	return skb->pkt_type == PACKET_HOST && (!skb->gso_size || (is_one_segment(skb) && opens_large(skb))) &&
	       on_wire(skb, false, ends) && congestion_of(skb) != 3;
}

/* Tells whether an end is this node's own. */
static __always_inline bool is_local(struct __sk_buff *skb, const struct address *end)
{
	struct address local = is_ipv6(skb) ? tunnel.local_v6 : tunnel.local;
	return same(end, &local);
}

/* Reads the ends of a packet that came by the tunnel's device, or is to leave by it. The kernel tells those of
 * what is to leave as if it had been received (bpf_skb_get_tunnel_key, net/core/filter.c). */
static __always_inline bool in_device(struct __sk_buff *skb, bool leaves, struct ends *ends)
{
	struct bpf_tunnel_key key = {}; /* Linux 7.3 wants it written before, of who lacks CAP_PERFMON */
	struct address local, remote;
	bool v6 = is_ipv6(skb);
	if (bpf_skb_get_tunnel_key(skb, &key, sizeof(key), v6 ? BPF_F_TUNINFO_IPV6 : 0) || key.tunnel_id != tunnel.vni)
		return false;
	if (v6) {
		__builtin_memcpy(&local, key.local_ipv6, sizeof(local));
		__builtin_memcpy(&remote, key.remote_ipv6, sizeof(remote));
	} else {
		local = mapped(bpf_htonl(key.local_ipv4));
		remote = mapped(bpf_htonl(key.remote_ipv4));
	}
	ends->far = leaves ? local : remote;
	ends->near = leaves ? remote : local;
	return true;
}

static __always_inline bool fits(struct __sk_buff *skb, const struct packet *p)
{
	__u32 mtu = tunnel.mtu, mtu_v6 = tunnel.mtu_v6; /* both: a pointer may not depend on what varies */
	return skb->len <= (p->v6 ? MOST_SIZE_V6 : MOST_SIZE) && size_of(skb, p) <= (p->v6 ? mtu_v6 : mtu);
}

/* Sends through the tunnel's device, with the key that a route would give. */
static __always_inline int by_device(struct __sk_buff *skb, const struct packet *p, const struct ends *ends)
{
	struct bpf_tunnel_key key;
	__builtin_memset(&key, 0, sizeof(key));
	key.tunnel_id = tunnel.vni;
	if (p->v6) {
		__builtin_memcpy(key.remote_ipv6, &ends->far, sizeof(ends->far));
		__builtin_memcpy(key.local_ipv6, &ends->near, sizeof(ends->near));
	} else {
		key.remote_ipv4 = bpf_ntohl(ends->far.words[3]);
		key.local_ipv4 = bpf_ntohl(ends->near.words[3]);
	}
	if (bpf_skb_set_tunnel_key(skb, &key, sizeof(key), p->v6 ? BPF_F_TUNINFO_IPV6 : BPF_F_ZERO_CSUM_TX))
		return DROP;
	skb->tc_index = OURS;
	return bpf_redirect(tunnel.interface, 0);
}

/* Tells whether the kernel's routes and neighbours lead to the far end by the underlay, and with which header. */
static __always_inline bool by_underlay(struct __sk_buff *skb, const struct packet *p, const struct ends *ends,
					struct ethhdr *ethernet)
{
	struct key flow = {.src = ends->near, .dst = ends->far, .protocol = IPPROTO_UDP};
	const struct way *way = find_way(skb, &flow, p->v6, 0, 1); /* lo, where the host's own come from */
	if (!way || way->interface != tunnel.underlay)
		return false;
	*ethernet = way->ethernet;
	return true;
}

/* The source port of the slow path's packets (udp_flow_src_port, include/net/udp.h), so that a flow takes
 * one way through a network that spreads them. */
static __always_inline __be16 source_port(struct __sk_buff *skb)
{
	__u32 hash = bpf_get_hash_recalc(skb);
	hash ^= hash << 16;
	return bpf_htons(tunnel.first_port + ((__u64)hash * tunnel.ports >> 32));
}

/* Tells whether the headers around a packet can be written here: over IPv6 where all that it carries is in a sum of its
 * own, by which the outer one is known. */
static __always_inline bool can_wrap(struct __sk_buff *skb, const struct packet *p)
{
	if (!p->v6)
		return true;
	struct ipv6hdr *ip = bytes_at(skb, ETH_HLEN);
	struct udphdr *udp = (void *)(ip + 1);
	if (skb->gso_size || (void *)(udp + 1) > end_of(skb))
		return false;
	return bpf_ntohs(ip->payload_len) + sizeof(*ip) + ETH_HLEN == skb->len &&
	       (ip->nexthdr == IPPROTO_TCP || (udp->check && udp->len == ip->payload_len));
}

static __always_inline struct udphdr outer_udp(struct __sk_buff *skb, __u32 size)
{
	return (struct udphdr){.source = source_port(skb), .dest = tunnel.port, .len = bpf_htons(size)};
}

static __always_inline __u64 sum_of(const void *what, __u32 size)
{
	const __u32 *words = what;
	__u64 sum = 0;
	for (__u32 i = 0; i < size / sizeof(*words); i++)
		sum += words[i];
	return sum;
}

/* Tells what is told outside, too (RFC 6040). */
static __always_inline __u8 told(const struct packet *p)
{
	__u8 congestion = p->tos & 3;
	return congestion == 3 ? 2 : congestion;
}

#define ENCAPSULATED (BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_ENCAP_L4_UDP | BPF_F_ADJ_ROOM_NO_CSUM_RESET)

static __always_inline int wrap_v4(struct __sk_buff *skb, const struct packet *p, const struct ends *ends,
				   const struct ethhdr *ethernet)
{
	__u32 size = skb->len - ETH_HLEN + AROUND;
	struct outer outer = {
		.ethernet = *ethernet,
		.ip = {
			.version = 4,
			.ihl = 5,
			.tos = told(p),
			.tot_len = bpf_htons(size),
			.id = bpf_get_prandom_u32(),
			.ttl = tunnel.ttl,
			.protocol = IPPROTO_UDP,
			.saddr = ends->near.words[3],
			.daddr = ends->far.words[3],
		},
		.udp = outer_udp(skb, size - sizeof(struct iphdr)),
		.gpe = {.flags = IN_GPE, .vni = bpf_htonl(tunnel.vni << 8)},
	};
	outer.ip.check = ~folded(sum_of(&outer.ip, sizeof(outer.ip)));
	if (bpf_skb_adjust_room(skb, AROUND, BPF_ADJ_ROOM_MAC, ENCAPSULATED | BPF_F_ADJ_ROOM_ENCAP_L3_IPV4))
		return DROP;
	return bpf_skb_store_bytes(skb, 0, &outer.ethernet, ON_WIRE, 0);
}

/* The sum of UDP is over the ends, its own header and all that follows. What TCP or UDP inside carries, with its
 * sum, cancels out against the addresses, the length and the protocol of the header before it, which are in that sum
 * too (lco_csum, include/linux/skbuff.h): of that header the rest is left. */
static __always_inline int wrap_v6(struct __sk_buff *skb, const struct packet *p, const struct ends *ends,
				   const struct ethhdr *ethernet)
{
	struct ipv6hdr *inner = bytes_at(skb, ETH_HLEN);
	if ((void *)(inner + 1) > end_of(skb))
		return DROP;
	__u64 rest = *(__u32 *)inner + (__u64)*(__u16 *)&inner->nexthdr + (__u16)~bpf_htons(inner->nexthdr);
	__u32 size = skb->len - ETH_HLEN + sizeof(struct udphdr) + sizeof(struct gpe);
	struct outer_v6 outer = {
		.ethernet = *ethernet,
		.ip = {
			.version = 6,
			.flow_lbl[0] = told(p) << 4,
			.payload_len = bpf_htons(size),
			.nexthdr = IPPROTO_UDP,
			.hop_limit = tunnel.ttl,
		},
		.udp = outer_udp(skb, size),
		.gpe = {.flags = IN_GPE_V6, .vni = bpf_htonl(tunnel.vni << 8)},
	};
	__builtin_memcpy(&outer.ip.saddr, &ends->near, sizeof(ends->near));
	__builtin_memcpy(&outer.ip.daddr, &ends->far, sizeof(ends->far));
	rest += sum_of(ends, sizeof(*ends)) + bpf_htons(size) + bpf_htons(IPPROTO_UDP);
	rest += sum_of(&outer.udp, sizeof(outer.udp) + sizeof(outer.gpe));
	outer.udp.check = ~folded(rest);
	if (!outer.udp.check) /* which would say that there is none */
		outer.udp.check = 0xffff;
	if (bpf_skb_adjust_room(skb, AROUND_V6, BPF_ADJ_ROOM_MAC, ENCAPSULATED | BPF_F_ADJ_ROOM_ENCAP_L3_IPV6))
		return DROP;
	return bpf_skb_store_bytes(skb, 0, &outer.ethernet, ON_WIRE_V6, 0);
}

/* Writes the tunnel's headers, and sends by the underlay, past the host's netfilter. */
static __always_inline int wrap(struct __sk_buff *skb, const struct packet *p, const struct ends *ends,
				const struct ethhdr *ethernet)
{
	if (p->v6 ? wrap_v6(skb, p, ends, ethernet) : wrap_v4(skb, p, ends, ethernet))
		return DROP;
	skb->tc_index = OURS;
	return bpf_redirect(tunnel.underlay, 0);
}

/* Takes the tunnel's headers off, but for that of Ethernet. */
static __always_inline bool unwrap(struct __sk_buff *skb, const struct packet *p)
{
	__s32 around = p->v6 ? AROUND_V6 : AROUND;
	return !bpf_skb_adjust_room(skb, -around, BPF_ADJ_ROOM_MAC, BPF_F_ADJ_ROOM_FIXED_GSO | (skb->gso_size ? DECAPSULATED : 0));
}
