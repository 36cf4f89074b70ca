/* Cilium delivers DNS responses to pods without netfilter, where the agent would inspect them. These programs send a
 * response through netfilter before Cilium has seen it, and then back to the interface where it came in. Cilium
 * therefore checks its source and applies its policies as usual. The fwmark carries the interface, because a pod
 * cannot set the fwmark that its node sees. */

#define DNS bpf_htons(53)
#define REMOTE_LASTS (60 * 1000000000ull)

/* No fwmark of Cilium has its lower half zero. PASSED is not among these. */
static __always_inline __u32 mark_of(__u32 interface)
{
	return (interface % 0xfffe + 1) << 16;
}

/* Redirects an inspected response to where it came in. */
static __always_inline int send_back(struct __sk_buff *skb, bool ethernet)
{
	if (!skb->mark || skb->mark & 0xffff)
		return NEXT;
	__u32 mark = skb->mark;
	struct origin *o = bpf_map_lookup_elem(&sally_origins, &mark);
	if (!o)
		return NEXT;
	struct ethhdr e = {.h_proto = skb->protocol};
	__builtin_memcpy(&e, o->macs, sizeof(o->macs));
	if ((!ethernet && bpf_skb_change_head(skb, ETH_HLEN, 0)) || bpf_skb_store_bytes(skb, 0, &e, ETH_HLEN, 0))
		return DROP;
	return bpf_redirect(o->interface, BPF_F_INGRESS);
}

/* A response cannot go back to an overlay, whose metadata is lost, nor to a device without Ethernet. It has passed its
 * sender's policy on another node, and is routed to the pod, where Cilium applies the pod's policy. */
enum entrance { FROM_POD, FROM_WIRE, FROM_OVERLAY, FROM_L3 };

static __noinline int inspect(struct __sk_buff *skb, enum entrance from)
{
	struct packet p = {};
	__u32 mark = mark_of(skb->ifindex);
	if (skb->mark == mark) {
		skb->mark = 0;
		return NEXT;
	}
	if (skb->vlan_present || !read_network(skb, &p) || (p.protocol != IPPROTO_UDP && p.protocol != IPPROTO_TCP))
		return NEXT;
	read_transport(skb, &p);
	__u64 now = bpf_ktime_get_ns();
	if (from != FROM_POD && p.dport == DNS && source_of(&p.src))
		bpf_map_update_elem(&sally_remote, &p.src, &now, BPF_ANY);
	/* Netfilter needs all fragments, and only the first has the port. */
	if (p.sport != DNS && !(p.fragment && p.protocol == IPPROTO_UDP))
		return NEXT;
	struct source *s = source_of(&p.dst);
	if (!s || !s->named)
		return NEXT;
	/* The pods' ranges may be those of the whole cluster. Then they include the addresses from which gateways query
	 * the cluster's DNS, and those responses cannot wait for a gateway. */
	if (from == FROM_POD && !s->owner) {
		__u64 *asked = bpf_map_lookup_elem(&sally_remote, &p.dst);
		if (asked && (__s64)(now - *asked) < (__s64)REMOTE_LASTS)
			return NEXT;
	}
	if (from == FROM_POD || from == FROM_WIRE) {
		struct origin o = {.interface = skb->ifindex};
		if (bpf_skb_load_bytes(skb, 0, o.macs, sizeof(o.macs)) || bpf_map_update_elem(&sally_origins, &mark, &o, BPF_ANY))
			return DROP;
		skb->mark = mark;
	}
	return hand_in(skb, true, from != FROM_L3);
}

/* Dismisses most Ethernet frames without using the stack. */
static __always_inline bool may_be_dns(struct __sk_buff *skb)
{
	void *data = (void *)(long)skb->data, *end = (void *)(long)skb->data_end;
	__u8 *ip = data + ETH_HLEN;
	__be16 *halves = data + ETH_HLEN;
	if (skb->mark || data + ETH_HLEN + 24 > end)
		return true;
	if (ip[0] == 0x45)
		return halves[3] & bpf_htons(0x3fff) || halves[10] == DNS || halves[11] == DNS;
	if (ip[0] >> 4 != 6 || data + ETH_HLEN + 44 > end)
		return true;
	return ip[6] == FRAGMENT || halves[20] == DNS || halves[21] == DNS;
}

/* Ingress of the node's end of a pod's veth. */
SEC("tc")
int sally_dns_pod(struct __sk_buff *skb)
{
	return may_be_dns(skb) ? inspect(skb, FROM_POD) : NEXT;
}

/* Ingress of the node's Ethernet devices. */
SEC("tc")
int sally_dns_wire(struct __sk_buff *skb)
{
	return may_be_dns(skb) ? inspect(skb, FROM_WIRE) : NEXT;
}

/* Ingress of Cilium's VXLAN or Geneve device. */
SEC("tc")
int sally_dns_tun(struct __sk_buff *skb)
{
	return may_be_dns(skb) ? inspect(skb, FROM_OVERLAY) : NEXT;
}

/* Ingress of the node's other devices. */
SEC("tc")
int sally_dns_l3(struct __sk_buff *skb)
{
	return inspect(skb, FROM_L3);
}

/* Egress of the devices to which the node routes packets for its pods. */
SEC("tc")
int sally_dns_back(struct __sk_buff *skb)
{
	return send_back(skb, true);
}
