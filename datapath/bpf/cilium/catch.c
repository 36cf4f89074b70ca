//go:build ignore

/* A CNI that forwards in BPF takes pods' packets past the node's netfilter. These programs hand the packets that
 * Sallyport's rules would act on to netfilter, and decide nothing else. */

#include "packet.h"
#include "maps.h"
#include "queries.h"
#include "dns.h"

char _license[] SEC("license") = "Apache-2.0";

/* The fwmark of fragments that netfilter has seen. IPv6 forgets their input interface when it fragments them again. */
#define PASSED 0xffff0000
/* How long a connection other than TCP may be idle, as the default of nf_conntrack_udp_timeout_stream. */
#define DIRECT_LASTS (120 * 1000000000ull)
#define DATAGRAM_LASTS 1000000000ull

/* The UDP ports of Sallyport's tunnels, in the host's byte order. Netfilter drops a pod's packets to these ports of
 * nodes and VIPs, which would look like the node's own after the masquerade. */
const volatile __u32 tunnel_ports[2];

static __always_inline bool is_tunnel_port(__be16 port)
{
	return bpf_ntohs(port) == tunnel_ports[0] || bpf_ntohs(port) == tunnel_ports[1];
}

/* Looks up a struct target, and overwrites its class. Class 0 has the exceptions of all classes. */
static __always_inline __u32 *ports_of(__u64 *key)
{
	__u32 *set = bpf_map_lookup_elem(&sally_targets, key);
	if (!set)
		return 0;
	key[0] = pair(32 + 128, 0);
	return bpf_map_lookup_elem(&sally_targets, key) ? 0 : set;
}

/* Reports whether the class has the peer's address, and the port if the packet shows it. */
static __always_inline bool listed(__u32 class, const struct address *peer, __be16 port, const struct packet *p)
{
	if (!class)
		return false;
	__u64 key[3] = {pair(32 + 128, class), peer->high, peer->low};
	__u32 *set = ports_of(key);
	if (!set)
		return false;
	if (!*set || p->unclear)
		return true;
	key[0] = pair(64, *set), key[1] = pair(bpf_htonl(p->protocol << 16 | (has_ports(p) ? bpf_ntohs(port) : 0)), 0);
	return bpf_map_lookup_elem(&sally_ports, key);
}

static __always_inline __u32 slot_of(__be32 last_word)
{
	return bpf_ntohl(last_word) % SLOTS;
}

static __always_inline bool is_served(const struct address *pod)
{
	__u32 *served = lookup(&sally_served, slot_of(((__be32 *)pod)[3]));
	return served && *served;
}

/* Dismisses most packets at an Ethernet device. Without CAP_PERFMON the kernel puts a speculation barrier after the
 * first write to each word of the stack, which costs more than a lookup. So all keys reuse the words of the headers. */
static __always_inline bool of_no_interest(struct __sk_buff *skb, bool out)
{
	union headers h;
	__u64 pod[2], peer[2];
	__u32 last_word;
	bool opens; /* it may be a TCP SYN, or a tunnel packet */
	if (peek(skb, ETH_P_IP, &h)) {
		opens = out && (h.bytes[0] != 0x45 || (h.bytes[9] == IPPROTO_TCP ? may_be_syn(skb, 20, &h) : is_tunnel_port(READ(h.halves[11]))));
		__u32 *a = (__u32 *)&h.bytes[12];
		pod[0] = peer[0] = 0, last_word = READ(a[!out]);
		pod[1] = pair(bpf_htonl(0xffff), last_word), peer[1] = pair(bpf_htonl(0xffff), READ(a[out]));
	} else if (peek(skb, ETH_P_IPV6, &h)) {
		opens = out && (h.bytes[6] == IPPROTO_TCP ? may_be_syn(skb, 40, &h) : h.bytes[6] != IPPROTO_UDP || is_tunnel_port(READ(h.halves[21])));
		__u64 *from = &h.words[out ? 1 : 3], *to = &h.words[out ? 3 : 1];
		pod[0] = from[0], pod[1] = from[1], last_word = ((__u32 *)from)[3];
		peer[0] = to[0], peer[1] = to[1];
	} else {
		return false;
	}
	__u64 *key = h.words;
	key[0] = pair(slot_of(last_word), 128), key[1] = pod[0], key[2] = pod[1];
	struct source *s = bpf_map_lookup_elem(&sally_pods, &key[1]);
	if (!s)
		return !bpf_map_lookup_elem(&sally_ranges, (void *)key + 4);
	if (s->no_pod)
		return true;
	if (out) {
		__u32 *served = bpf_map_lookup_elem(&sally_served, key);
		if (opens || s->named || !served || *served)
			return false;
	}
	__u32 class = s->class;
	if (!class)
		return true;
	key[0] = pair(32 + 128, class), key[1] = peer[0], key[2] = peer[1];
	return !ports_of(key);
}

/* Reports whether netfilter must see a pod's packet that shows its connection. Netfilter has seen nothing of the
 * connections that bypass it, so this function has to know them. */
static __always_inline bool concerns_netfilter(const struct packet *p, __u32 class)
{
	struct flow f = flow_of(p->src, p->dst, p->sport, p->dport, p->protocol);
	bool tcp = p->protocol == IPPROTO_TCP, opens = (p->flags & (SYN | ACK)) == SYN;
	bool matched = listed(class, &p->dst, p->dport, p);
	__u64 value = BY_TUNNEL;
	if (opens) { /* forget an earlier connection with these ports */
		bpf_map_delete_elem(&sally_paths, &f);
		value = bpf_ktime_get_ns();
		if (matched)
			bpf_map_delete_elem(&sally_older, &f);
		else
			bpf_map_update_elem(&sally_older, &f, &value, BPF_ANY);
		return matched;
	}
	__u64 *path = bpf_map_lookup_elem(&sally_paths, &f);
	if (path && *path == BY_TUNNEL)
		return true;
	if (path && (tcp || is_recent(*path, DIRECT_LASTS))) {
		*path = bpf_ktime_get_ns();
		return false;
	}
	/* The pod accepts a connection that did not come through the tunnel. sally_direct has missed it if the CNI
	 * DNATed it, or if no route matched its client. */
	if (p->flags & SYN) {
		bpf_map_update_elem(&sally_older, &f, &value, BPF_ANY);
		return false;
	}
	struct flow socket = flow_of(p->src, NOBODY, p->sport, 0, p->protocol);
	if (!matched && !bpf_map_lookup_elem(&sally_called, &socket))
		return false;
	if (tcp)
		return !bpf_map_lookup_elem(&sally_older, &f);
	if (matched) /* the end that sends first decides the path */
		bpf_map_update_elem(&sally_paths, &f, &value, BPF_ANY);
	return true;
}

static __always_inline void note_home(struct __sk_buff *skb, const struct address *pod)
{
	__u64 interface = pair(skb->ingress_ifindex, 0);
	if (interface && !bpf_map_lookup_elem(&sally_homes, pod))
		bpf_map_update_elem(&sally_homes, pod, &interface, BPF_NOEXIST);
}

/* Services and the pod's policy are behind the packet, and the CNI's masquerade is ahead. */
static __noinline int leaving(struct __sk_buff *skb, bool ethernet)
{
	struct packet p = {};
	struct inlets *in = lookup(&sally_inlets, 0);
	/* Netfilter has the last word. An input interface of 0 proves nothing: packets out of netkit have it too. */
	if (!in || skb->ingress_ifindex == in->packets || skb->mark == PASSED || !read_network(skb, &p))
		return NEXT;
	struct source *s = source_of(&p.src);
	if (!s || s->no_pod)
		return NEXT;
	__u32 class = s->class;
	bool named = s->named;
	if (s->owner)
		note_home(skb, &p.src);
	read_transport(skb, &p);

	/* Later fragments follow the first one, which the pod has sent before them. */
	struct flow datagram = flow_of(p.src, p.dst, p.id >> 16, p.id, DATAGRAM + p.protocol);
	if (p.later) {
		__u64 *first = bpf_map_lookup_elem(&sally_paths, &datagram);
		if (first && is_recent(*first, DATAGRAM_LASTS))
			return NEXT;
	}
	bool caught = p.unclear ? listed(class, &p.dst, 0, &p) || is_served(&p.src) : concerns_netfilter(&p, class);
	if (p.unclear ? !p.later && p.protocol != IPPROTO_ICMP && p.protocol != ICMPV6 : p.protocol == IPPROTO_UDP && is_tunnel_port(p.dport))
		caught = true;
	if (p.fragment && !p.later) {
		__u64 now = bpf_ktime_get_ns();
		if (caught)
			bpf_map_delete_elem(&sally_paths, &datagram);
		else
			bpf_map_update_elem(&sally_paths, &datagram, &now, BPF_ANY);
	}
	if (!caught) {
		if (!named)
			return NEXT;
		enum message kind = message_in(skb, &p, ethernet ? ETH_HLEN : 0);
		if (kind == QUERY)
			note_exchange(skb, &p);
		note_query(skb, &p, kind);
		return NEXT;
	}
	skb->mark = p.fragment || p.unclear ? PASSED : 0; /* a fragment header may follow another extension header */
	return hand_in(skb, false, ethernet);
}

/* Egress of the node's Ethernet devices. */
SEC("tc")
int sally_catch(struct __sk_buff *skb)
{
	int verdict = send_back(skb, true);
	return verdict != NEXT || of_no_interest(skb, true) ? verdict : leaving(skb, true);
}

/* Egress of the node's other devices. */
SEC("tc")
int sally_catch_l3(struct __sk_buff *skb)
{
	int verdict = send_back(skb, false);
	return verdict != NEXT ? verdict : leaving(skb, false);
}

/* Egress of the tunnel device. Without BPF host routing, this is where a steered packet first meets these programs. */
SEC("tc")
int sally_steered(struct __sk_buff *skb)
{
	struct packet p = {};
	struct inlets *in = lookup(&sally_inlets, 0);
	if (!in || skb->ingress_ifindex == in->packets || !read_network(skb, &p))
		return NEXT;
	struct source *s = bpf_map_lookup_elem(&sally_pods, &p.src);
	if (s && s->owner)
		note_home(skb, &p.src);
	return NEXT;
}

/* Records the path on which a packet comes to a pod. */
static __noinline int arriving(struct __sk_buff *skb, bool by_tunnel)
{
	struct packet p = {};
	if (!read_network(skb, &p))
		return NEXT;
	struct source *s = source_of(&p.dst);
	if (!s || s->no_pod)
		return NEXT;
	__u32 class = s->class;
	read_transport(skb, &p);
	if (p.unclear || (!by_tunnel && !listed(class, &p.src, p.sport, &p)))
		return NEXT;
	struct flow f = flow_of(p.dst, p.src, p.dport, p.sport, p.protocol);
	bool tcp = p.protocol == IPPROTO_TCP, opens = (p.flags & (SYN | ACK)) == SYN;
	__u64 *path = bpf_map_lookup_elem(&sally_paths, &f), value = BY_TUNNEL;
	if (!by_tunnel) {
		value = bpf_ktime_get_ns();
		if (!path || opens)
			bpf_map_update_elem(&sally_paths, &f, &value, BPF_ANY);
		else if (*path != BY_TUNNEL)
			*path = value;
		return NEXT;
	}
	__u32 *served = lookup(&sally_served, slot_of(((__be32 *)&p.dst)[3]));
	if (served && !*served)
		*served = 1;
	if (path && *path == BY_TUNNEL)
		return NEXT;
	if (tcp ? opens : has_ports(&p)) { /* a callback */
		struct flow socket = flow_of(p.dst, NOBODY, p.dport, 0, p.protocol);
		if (!bpf_map_lookup_elem(&sally_called, &socket) && bpf_map_update_elem(&sally_called, &socket, &value, BPF_ANY))
			return DROP;
		bpf_map_delete_elem(&sally_older, &f);
	}
	bpf_map_update_elem(&sally_paths, &f, &value, BPF_ANY);
	return NEXT;
}

/* Ingress of the tunnel device. */
SEC("tc")
int sally_tunnelled(struct __sk_buff *skb)
{
	return arriving(skb, true);
}

/* Ingress of the node's Ethernet devices. */
SEC("tc")
int sally_direct(struct __sk_buff *skb)
{
	return of_no_interest(skb, false) ? NEXT : arriving(skb, false);
}

/* Ingress of the node's other devices. */
SEC("tc")
int sally_direct_l3(struct __sk_buff *skb)
{
	return arriving(skb, false);
}
