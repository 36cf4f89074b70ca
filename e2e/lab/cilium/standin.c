//go:build ignore

/* A stand-in for Cilium's data path. It does to a packet what Cilium's source says, as far as Sallyport can tell: which
 * hooks see the packet, in which order, with which addresses and which fwmark. */

#include <stdbool.h>

#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/pkt_cls.h>

#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

char _license[] SEC("license") = "Dual MIT/GPL"; /* the kernel gives bpf_fib_lookup only to such programs */

#define ICMPV6 58
#define FRAGMENT 44

struct addr {
	__be32 w[4]; /* IPv4 is mapped */
};

struct end {
	struct addr addr;
	__be16 port, protocol;
};

struct flow {
	struct end pod, peer;
};

struct pair {
	struct addr pod, peer;
};

struct datagram {
	struct pair ends;
	__u32 id;
};

struct endpoint {
	__u32 index; /* 0: an address of the node */
	__u8 macs[2 * ETH_ALEN];
};

struct device {
	struct addr masquerade[2]; /* IPv6 and IPv4 */
	__u32 l3_at;
};

struct connection {
	__u32 inbound;
	struct end service; /* that the pod has dialled, if any */
};

struct settings {
	__u32 host_routing, bpf_masquerade, overlay, identity_mark, node;
	__u32 only_nic; /* 0: look the route up */
	__u32 nodes[16]; /* the overlay's ends */
};

enum { DENY_OUT = 1, DENY_IN = 2, BY_PROXY = 4 };

#define MAP(name, kind, k, v, n)                                                                                       \
	struct {                                                                                                       \
		__uint(type, BPF_MAP_TYPE_##kind);                                                                     \
		__uint(max_entries, n);                                                                                \
		__uint(pinning, LIBBPF_PIN_BY_NAME);                                                                   \
		__type(key, k);                                                                                        \
		__type(value, v);                                                                                      \
	} name SEC(".maps")

MAP(endpoints, HASH, struct addr, struct endpoint, 1024);
MAP(nics, HASH, __u32, struct device, 16);
MAP(policy, HASH, struct pair, __u32, 64);
MAP(services, HASH, struct end, struct end, 64); /* port 0: all ports and protocols */
MAP(connections, LRU_HASH, struct flow, struct connection, 16384);
MAP(masqueraded, LRU_HASH, struct flow, struct addr, 16384);
MAP(fragments, LRU_HASH, struct datagram, __u32, 1024); /* to the ports of the first fragment */

const volatile struct settings set;

struct packet {
	struct end src, dst;
	__u32 l3, l4;
	__u8 protocol;
	bool v4, later;
	bool error; /* of ICMP: the ends are those of the quoted packet, reversed */
};

static __always_inline struct addr mapped(__be32 a)
{
	return (struct addr){{0, 0, bpf_htonl(0xffff), a}};
}

static __always_inline bool parse(struct __sk_buff *skb, __u32 at, struct packet *p)
{
	__u32 h[10] = {};
	__be16 ports[3] = {};
	struct datagram d = {};
	bool fragment = false;
	p->l3 = at;
	if (skb->protocol == bpf_htons(ETH_P_IP) && !bpf_skb_load_bytes(skb, at, h, 20)) {
		p->v4 = true, p->protocol = ((__u8 *)h)[9], p->l4 = at + (((__u8 *)h)[0] & 15) * 4;
		p->src.addr = mapped(h[3]), p->dst.addr = mapped(h[4]), d.id = ((__be16 *)h)[2];
		fragment = ((__be16 *)h)[3] & bpf_htons(0x3fff), p->later = ((__be16 *)h)[3] & bpf_htons(0x1fff);
	} else if (skb->protocol == bpf_htons(ETH_P_IPV6) && !bpf_skb_load_bytes(skb, at, h, 40)) {
		p->protocol = ((__u8 *)h)[6], p->l4 = at + 40;
		p->src.addr = *(struct addr *)&h[2], p->dst.addr = *(struct addr *)&h[6];
		if (((__u8 *)h)[24] >= 0xfe) /* link-local or multicast */
			return false;
		if (p->protocol == FRAGMENT && !bpf_skb_load_bytes(skb, at + 40, h, 8)) {
			p->protocol = ((__u8 *)h)[0], p->l4 += 8, d.id = h[1];
			fragment = true, p->later = ((__be16 *)h)[1] & bpf_htons(0xfff8);
		}
	} else {
		return false;
	}
	bool icmp = p->protocol == IPPROTO_ICMP || p->protocol == ICMPV6;
	if (!p->later && (icmp || p->protocol == IPPROTO_TCP || p->protocol == IPPROTO_UDP))
		bpf_skb_load_bytes(skb, p->l4, ports, 6);
	__u32 both = icmp ? ports[2] * 0x10001 : (__u32)ports[0] << 16 | ports[1];
	__u8 type = bpf_ntohs(ports[0]) >> 8, protocol = p->protocol;
	p->error = icmp && !p->later && (p->v4 ? type == 3 || type == 11 : type < 128);
	if (p->error && p->v4 && !bpf_skb_load_bytes(skb, p->l4 + 8, h, 24)) {
		p->src.addr = mapped(h[4]), p->dst.addr = mapped(h[3]), protocol = ((__u8 *)h)[9];
		both = (__u32)((__be16 *)h)[11] << 16 | ((__be16 *)h)[10];
	} else if (p->error && !bpf_skb_load_bytes(skb, p->l4 + 8, h, 40) && !bpf_skb_load_bytes(skb, p->l4 + 48, ports, 4)) {
		p->src.addr = *(struct addr *)&h[6], p->dst.addr = *(struct addr *)&h[2], protocol = ((__u8 *)h)[6];
		if (protocol == FRAGMENT && !bpf_skb_load_bytes(skb, p->l4 + 48, &protocol, 1))
			bpf_skb_load_bytes(skb, p->l4 + 56, ports, 4);
		both = (__u32)ports[1] << 16 | ports[0];
	}
	d.ends = (struct pair){p->src.addr, p->dst.addr};
	if (p->later) {
		__u32 *first = bpf_map_lookup_elem(&fragments, &d);
		both = first ? *first : 0;
	} else if (fragment) {
		bpf_map_update_elem(&fragments, &d, &both, BPF_ANY);
	}
	p->src.port = both >> 16, p->dst.port = both;
	p->src.protocol = p->dst.protocol = bpf_htons(protocol);
	return true;
}

/* Replaces the source or the destination. Port 0 keeps the port. */
static __always_inline void rewrite(struct __sk_buff *skb, struct packet *p, bool source, struct end to)
{
	struct end *from = source ? &p->src : &p->dst;
	__u32 sum = bpf_csum_diff(from->addr.w, 16, to.addr.w, 16, 0);
	__u32 check = p->protocol == IPPROTO_TCP ? 16 : p->protocol == IPPROTO_UDP ? 6 : p->protocol == ICMPV6 ? 2 : 0;
	if (p->error) {
		__be32 outer = 0;
		__u32 quoted = p->l4 + 8;
		if (p->v4) {
			bpf_l3_csum_replace(skb, quoted + 10, 0, sum, 0);
			bpf_skb_store_bytes(skb, quoted + (source ? 16 : 12), &to.addr.w[3], 4, 0);
		} else {
			bpf_l4_csum_replace(skb, p->l4 + 2, 0, sum, 0);
			bpf_skb_store_bytes(skb, quoted + (source ? 24 : 8), &to.addr, 16, 0);
		}
		bpf_skb_load_bytes(skb, p->l3 + (p->v4 ? 12 : 20), &outer, 4);
		if (source && outer != from->addr.w[3]) /* a router has sent it */
			return;
		to.port = 0;
	}
	__u64 zero = p->protocol == IPPROTO_UDP ? BPF_F_MARK_MANGLED_0 : 0;
	if (check && !p->later)
		bpf_l4_csum_replace(skb, p->l4 + check, 0, sum, BPF_F_PSEUDO_HDR | zero);
	if (check && !p->later && to.port) {
		bpf_l4_csum_replace(skb, p->l4 + check, from->port, to.port, zero | 2);
		bpf_skb_store_bytes(skb, p->l4 + (source ? 0 : 2), &to.port, 2, 0);
	}
	if (p->v4) {
		bpf_l3_csum_replace(skb, p->l3 + 10, 0, sum, 0);
		bpf_skb_store_bytes(skb, p->l3 + (source ? 12 : 16), &to.addr.w[3], 4, 0);
	} else {
		bpf_skb_store_bytes(skb, p->l3 + (source ? 8 : 24), &to.addr, 16, 0);
	}
	from->addr = to.addr, from->port = to.port ?: from->port;
}

static __always_inline __u32 verdict(struct addr *pod, struct addr *peer)
{
	struct pair k = {*pod, *peer};
	__u32 *v = bpf_map_lookup_elem(&policy, &k);
	return v ? *v : 0;
}

/* Returns the node whose range has the address, or 0. In a lab, node N has 10.244.N.0/24 and its IPv6 twin. */
static __always_inline __u32 node_of(struct addr *a)
{
	__u32 last = bpf_ntohl(a->w[3]);
	return last >> 16 == 0x0af4 ? last >> 8 & 15 : 0;
}

static __always_inline bool by_overlay(struct addr *a)
{
	return set.overlay && node_of(a) && node_of(a) != set.node;
}

static __always_inline int encapsulate(struct __sk_buff *skb, struct addr *to)
{
	struct bpf_tunnel_key key = {.tunnel_id = 2, .tunnel_ttl = 64, .remote_ipv4 = set.nodes[node_of(to)]};
	bpf_skb_set_tunnel_key(skb, &key, __builtin_offsetof(struct bpf_tunnel_key, local_ipv4), BPF_F_ZERO_CSUM_TX);
	skb->mark = 0x400;
	return bpf_redirect(set.overlay, 0);
}

/* Applies the pod's ingress policy, and delivers the packet. Replies and the node's own packets always pass. */
static __always_inline int deliver(struct __sk_buff *skb, struct packet *p, struct endpoint *e, bool from_node, bool at_ingress)
{
	struct flow f = {p->dst, p->src};
	struct connection *c = bpf_map_lookup_elem(&connections, &f), in = {.inbound = 1};
	if ((!c || c->inbound) && !from_node && verdict(&p->dst.addr, &p->src.addr) & DENY_IN)
		return TC_ACT_SHOT;
	if (!c)
		bpf_map_update_elem(&connections, &f, &in, BPF_ANY);
	else if (c->service.addr.w[3])
		rewrite(skb, p, true, c->service);
	if (!p->l3) {
		__u16 type = skb->protocol;
		bpf_skb_change_head(skb, ETH_HLEN, 0);
		bpf_skb_store_bytes(skb, 12, &type, 2, 0);
	}
	bpf_skb_store_bytes(skb, 0, e->macs, sizeof(e->macs), 0);
	return set.host_routing && at_ingress && p->l3 ? bpf_redirect_peer(e->index, 0) : bpf_redirect(e->index, 0);
}

static __always_inline int leave_pod(struct __sk_buff *skb, bool at_ingress)
{
	struct packet p = {};
	if (!parse(skb, ETH_HLEN, &p))
		return TC_ACT_OK;
	struct connection out = {};
	struct end any = {.addr = p.dst.addr}, *backend = bpf_map_lookup_elem(&services, &p.dst) ?: bpf_map_lookup_elem(&services, &any);
	if (backend) {
		out.service = backend->port ? p.dst : any;
		rewrite(skb, &p, false, *backend);
	}
	struct flow f = {p.src, p.dst};
	struct connection *c = bpf_map_lookup_elem(&connections, &f);
	if (!c || !c->inbound) {
		__u32 v = verdict(&p.src.addr, &p.dst.addr);
		if (v & DENY_OUT)
			return TC_ACT_SHOT;
		if (!c || c->service.addr.w[3] != out.service.addr.w[3])
			bpf_map_update_elem(&connections, &f, &out, BPF_ANY);
		if (v & BY_PROXY) {
			skb->mark = 0x12340200; /* the proxy's port, and "to the proxy" */
			return TC_ACT_OK;
		}
	}
	struct endpoint *e = bpf_map_lookup_elem(&endpoints, &p.dst.addr);
	if (e && e->index)
		return deliver(skb, &p, e, false, at_ingress);
	if (by_overlay(&p.dst.addr))
		return encapsulate(skb, &p.dst.addr);
	if (e || !set.host_routing) {
		skb->mark = set.identity_mark;
		return TC_ACT_OK;
	}
	if (set.only_nic)
		return bpf_redirect_neigh(set.only_nic, 0, 0, 0);
	struct bpf_fib_lookup fib = {.family = p.v4 ? 2 : 10, .ifindex = skb->ifindex};
	if (p.v4) {
		fib.ipv4_src = p.src.addr.w[3], fib.ipv4_dst = p.dst.addr.w[3];
	} else {
		*(struct addr *)fib.ipv6_src = p.src.addr, *(struct addr *)fib.ipv6_dst = p.dst.addr;
	}
	long found = bpf_fib_lookup(skb, &fib, sizeof(fib), 0);
	if (found != BPF_FIB_LKUP_RET_SUCCESS && found != BPF_FIB_LKUP_RET_NO_NEIGH)
		return TC_ACT_SHOT;
	struct bpf_redir_neigh next = {.nh_family = fib.family};
	*(struct addr *)next.ipv6_nh = *(struct addr *)fib.ipv6_dst;
	return bpf_redirect_neigh(fib.ifindex, &next, sizeof(next), 0);
}

/* Ingress of the node's end of a pod's veth. */
SEC("tc")
int from_pod(struct __sk_buff *skb)
{
	return leave_pod(skb, true);
}

/* Egress of the node's devices. The masquerade keeps the port. */
SEC("tc")
int to_network(struct __sk_buff *skb)
{
	__u32 index = skb->ifindex;
	struct device *d = bpf_map_lookup_elem(&nics, &index);
	struct packet p = {};
	if (!d || !set.bpf_masquerade || !parse(skb, d->l3_at, &p) || node_of(&p.dst.addr))
		return TC_ACT_OK;
	struct endpoint *e = bpf_map_lookup_elem(&endpoints, &p.src.addr);
	struct flow f = {p.src, p.dst};
	struct connection *c = bpf_map_lookup_elem(&connections, &f);
	if (!e || !e->index || (c && c->inbound))
		return TC_ACT_OK;
	f.pod.addr = p.v4 ? d->masquerade[1] : d->masquerade[0];
	struct addr *was = bpf_map_lookup_elem(&masqueraded, &f);
	if (!was || was->w[3] != p.src.addr.w[3])
		bpf_map_update_elem(&masqueraded, &f, &p.src.addr, BPF_ANY);
	rewrite(skb, &p, true, (struct end){f.pod.addr});
	return TC_ACT_OK;
}

/* Ingress of the node's devices. */
SEC("tc")
int from_network(struct __sk_buff *skb)
{
	__u32 index = skb->ifindex;
	struct device *d = bpf_map_lookup_elem(&nics, &index);
	struct packet p = {};
	if (!d || !parse(skb, d->l3_at, &p))
		return TC_ACT_OK;
	struct flow f = {p.dst, p.src};
	struct addr *pod = bpf_map_lookup_elem(&masqueraded, &f);
	if (pod)
		rewrite(skb, &p, false, (struct end){*pod});
	struct endpoint *e = bpf_map_lookup_elem(&endpoints, &p.dst.addr);
	return set.host_routing && e && e->index ? deliver(skb, &p, e, false, true) : TC_ACT_OK;
}

/* Egress of cilium_host, to which the node's routes to pods lead. */
SEC("tc")
int from_host(struct __sk_buff *skb)
{
	struct packet p = {};
	if (!parse(skb, ETH_HLEN, &p))
		return TC_ACT_OK;
	bool from_node = (skb->mark & 0xf00) == 0xc00;
	skb->mark = 0;
	struct endpoint *e = bpf_map_lookup_elem(&endpoints, &p.dst.addr);
	if (e && e->index)
		return deliver(skb, &p, e, from_node, false);
	return by_overlay(&p.dst.addr) ? encapsulate(skb, &p.dst.addr) : TC_ACT_SHOT;
}

/* Ingress of cilium_vxlan. */
SEC("tc")
int from_overlay(struct __sk_buff *skb)
{
	struct packet p = {};
	if (!parse(skb, ETH_HLEN, &p))
		return TC_ACT_OK;
	struct endpoint *e = bpf_map_lookup_elem(&endpoints, &p.dst.addr);
	bpf_skb_change_type(skb, 0); /* on Linux 5.10, bpf_redirect_peer leaves the packet for another host */
	return e && e->index ? deliver(skb, &p, e, false, true) : TC_ACT_OK;
}

/* The peer of a pod's netkit device, where the packet is still being sent. */
SEC("netkit/peer")
int from_netkit(struct __sk_buff *skb)
{
	return leave_pod(skb, false);
}
