/* Cilium delivers DNS responses to pods without netfilter, where the agent would inspect them. These programs send a
 * response through netfilter before Cilium has seen it, and then back to the interface where it came in. Cilium
 * therefore checks its source and applies its policies as usual. The fwmark carries the interface, because a pod
 * cannot set the fwmark that its node sees.
 *
 * Cilium has not undone its NAT by then. A response may come from another port than 53, if a Service has such a target
 * port, and may go to the node's address, if the query was masqueraded. For the detour it gets port 53 and the pod's
 * address. With socket load balancing the query does not go to port 53 either. A UDP response is then recognised
 * by its content, and TCP by a server that has answered over UDP. The content of a TCP stream decides nothing, because
 * the agent has to follow a connection from its start. */

/* No fwmark of Cilium has its lower half zero. PASSED is not among these. */
static __always_inline __u32 mark_of(__u32 interface)
{
	return (interface % 0xfffe + 1) << 16;
}

static __always_inline bool is_detour(__u32 mark)
{
	return mark && !(mark & 0xffff);
}

/* Returns the key of a response on its detour. A socket may have queried two ports of one server. */
static __always_inline struct flow detour_of(struct __sk_buff *skb, const struct packet *p, struct address pod, __be16 sport)
{
	return flow_of(pod, p->src, p->dport, sport, p->protocol | (p->protocol == IPPROTO_UDP ? id_of(skb, p) << 16 : 0));
}

/* Gives a response the source port and the destination that it had before the detour. */
static __noinline bool restore(struct __sk_buff *skb)
{
	struct packet p = {};
	if (!read_network(skb, &p))
		return true;
	read_transport(skb, &p);
	struct flow key = detour_of(skb, &p, p.dst, p.sport);
	struct note was;
	return !is_noted(&key, &was) || translate(skb, &p, was.port, was.address);
}

/* Other software, such as Tailscale, uses the same fwmarks. IPv6 forgets the input interface when it fragments. */
static __noinline bool is_from_inlet(struct __sk_buff *skb)
{
	struct packet p = {};
	struct inlets *in = lookup(&sally_inlets, 0);
	if (skb->ingress_ifindex)
		return in && skb->ingress_ifindex == in->responses;
	return read_network(skb, &p) && p.fragment;
}

/* Redirects an inspected response to where it came in. */
static __always_inline int send_back(struct __sk_buff *skb, bool ethernet)
{
	if (!is_detour(skb->mark) || !is_from_inlet(skb))
		return NEXT;
	struct origin *found = lookup(&sally_origins, skb->mark);
	if (!found)
		return NEXT;
	struct origin o = *found;
	if (!o.interface) {
		skb->mark = 0;
		return !ethernet || restore(skb) ? NEXT : DROP;
	}
	if ((!ethernet && !add_ethernet(skb)) || bpf_skb_store_bytes(skb, 0, o.macs, 2 * ETH_ALEN, 0) || !restore(skb))
		return DROP;
	return bpf_redirect(o.interface, o.direction);
}

/* A response cannot go back to an overlay, whose metadata is lost. It has passed its sender's policy on another node,
 * and is routed to the pod, where Cilium applies the pod's policy. The same goes for a device without Ethernet, unless
 * Cilium has a masquerade to undo there. Responses that the node sends or routes pass netfilter anyway, and need the
 * detour only if they are not from port 53. */
enum entrance { FROM_POD, FROM_WIRE, FROM_OVERLAY, FROM_L3, FROM_NODE, TO_NETKIT };

/* Records who queries. A new TCP connection to another port ends the record of its socket. */
static __noinline void note_asker(const struct packet *p, enum entrance from, enum message kind)
{
	bool queries = kind == QUERY || is_server(&p->dst, p->dport);
	struct source *s = queries || p->flags & SYN ? source_of(&p->src) : NULL;
	if (!s || !s->named)
		return;
	struct flow socket = flow_of(p->src, NOBODY, p->sport, 0, p->protocol);
	if (queries && from != FROM_POD) {
		note(&(struct flow){.pod = p->src}, p->dst, 0);
	} else if (p->dport == DNS) {
		__u64 *asked = lookup(&sally_asked, p->sport);
		if (asked && note(&socket, p->dst, 0) && *asked != FOR_EVER)
			*asked = bpf_ktime_get_ns();
	} else if (p->flags & SYN) {
		bpf_map_delete_elem(&sally_notes, &socket);
	}
}

/* Reports whether a packet to a pod is a response from another port than 53. */
static __noinline bool is_from_other_port(const struct packet *p, const struct address *pod, enum message kind)
{
	return p->sport != DNS && (kind == RESPONSE || is_server(&p->src, p->sport) || is_asking(pod, p->dport, p->protocol));
}

/* Finds the pod that a response is for, and reports whether the agent inspects that pod's responses. */
static __noinline bool find_pod(struct __sk_buff *skb, const struct packet *p, enum entrance from, struct address *pod)
{
	struct note n;
	struct source *s = source_of(&p->dst);
	*pod = p->dst;
	if (!s || s->no_pod) {
		if ((from != FROM_WIRE && from != FROM_L3) || p->unclear)
			return false;
		struct flow key = masqueraded_of(p);
		if (!is_noted(&key, &n)) {
			key = query_of(skb, p, true);
			if (!is_noted(&key, &n))
				return false;
		}
		*pod = n.address;
		return true;
	}
	/* The pods' ranges may be those of the whole cluster. Then they include the addresses from which gateways query
	 * the cluster's DNS, and those responses cannot wait for a gateway. */
	return s->named && !(from == FROM_POD && !s->owner && is_noted(&(struct flow){.pod = p->dst}, &n));
}

/* Reports whether a packet that the node routes to a pod cannot have been recognised as a response before. It is the
 * node's own, or iptables has masqueraded its query, which note_query therefore has not seen. */
static __noinline bool has_passed_unseen(struct __sk_buff *skb, const struct packet *p)
{
	struct inlets *in = lookup(&sally_inlets, 0);
	if (p->sport == DNS || p->unclear || !in || skb->ingress_ifindex == in->responses)
		return false;
	struct source *s = bpf_map_lookup_elem(&sally_pods, &p->src);
	if (s)
		return s->no_pod;
	struct flow query = query_of(skb, p, true);
	struct note n;
	return skb->ingress_ifindex && !is_noted(&query, &n);
}

static __noinline int inspect(struct __sk_buff *skb, enum entrance from)
{
	struct packet p = {};
	struct address pod = {};
	__u32 mark = mark_of(skb->ifindex);
	if (skb->mark == mark) {
		skb->mark = 0;
		return NEXT;
	}
	if (skb->vlan_present || !read_network(skb, &p) || (p.protocol != IPPROTO_UDP && p.protocol != IPPROTO_TCP))
		return NEXT;
	read_transport(skb, &p);
	enum message kind = message_in(skb, &p, from == FROM_L3 ? 0 : ETH_HLEN);
	if (from == FROM_NODE && !has_passed_unseen(skb, &p))
		return NEXT;
	if (from != FROM_NODE && from != TO_NETKIT)
		note_asker(&p, from, kind);
	if (kind == QUERY && (from == FROM_POD || from == TO_NETKIT))
		note_exchange(skb, &p);
	if ((p.flags & (SYN | ACK)) == (SYN | ACK) && (from == FROM_WIRE || from == FROM_L3))
		note_handshake(skb, &p);
	if (!find_pod(skb, &p, from, &pod))
		return NEXT;
	if (kind == RESPONSE)
		note_server(skb, &p);
	bool other_port = is_from_other_port(&p, &pod, kind), masqueraded = pod.high != p.dst.high || pod.low != p.dst.low;
	/* Netfilter needs all fragments, and only the first has the ports. */
	if (p.sport != DNS && !other_port && !masqueraded && !(p.fragment && p.protocol == IPPROTO_UDP))
		return NEXT;
	if (from == FROM_NODE && p.fragment) /* the later fragments do not take the detour */
		return other_port ? DROP : NEXT;
	struct origin o = {};
	__u64 word = pair(mark, 0);
	if (from == FROM_POD || from == FROM_WIRE || from == TO_NETKIT || masqueraded) {
		o.interface = skb->ifindex, o.direction = from == TO_NETKIT ? 0 : BPF_F_INGRESS;
		bpf_skb_load_bytes(skb, 0, o.macs, 2 * ETH_ALEN);
	}
	if (bpf_map_update_elem(&sally_origins, &word, &o, BPF_ANY) || (from == FROM_L3 && !add_ethernet(skb)))
		return DROP;
	struct flow key = detour_of(skb, &p, pod, DNS);
	if (masqueraded && p.fragment) /* the later fragments do not show their pod */
		return DROP;
	if (masqueraded || other_port) {
		if (!note(&key, p.dst, p.sport) || !translate(skb, &p, DNS, pod))
			return DROP;
	} else {
		bpf_map_delete_elem(&sally_notes, &key);
	}
	skb->mark = mark;
	return hand_in(skb, true, true);
}

/* Dismisses most Ethernet frames with a few words of the stack. */
static __noinline bool may_be_dns(struct __sk_buff *skb)
{
	union headers h;
	__u32 sport, dport, protocol, transport;
	if (is_detour(skb->mark))
		return true;
	if (peek(skb, ETH_P_IP, &h) && h.bytes[0] == 0x45 && !(h.halves[3] & bpf_htons(0x3fff)))
		sport = READ(h.halves[10]), dport = READ(h.halves[11]), protocol = READ(h.bytes[9]), transport = 20;
	else if (peek(skb, ETH_P_IPV6, &h) && h.bytes[6] != FRAGMENT)
		sport = READ(h.halves[20]), dport = READ(h.halves[21]), protocol = READ(h.bytes[6]), transport = 40;
	else
		return true;
	if (sport == DNS || dport == DNS || (protocol == IPPROTO_TCP && may_be_syn(skb, transport, &h)))
		return true;
	__u32 header = ETH_HLEN + transport + 8;
	if (protocol == IPPROTO_UDP && skb->len > header + 12 && has_one_question(skb, header, h.words))
		return true;
	__u64 *serves = lookup(&sally_asked, sport);
	if (serves && *serves == FOR_EVER)
		return true;
	__u64 *asked = lookup(&sally_asked, dport);
	if (!asked || !*asked)
		return false;
	if (!is_recent(*asked, QUERY_LASTS))
		*asked = 0;
	return true;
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

/* Egress of Cilium's VXLAN or Geneve device. A query out of a netkit device has passed no other program. */
SEC("tc")
int sally_dns_out(struct __sk_buff *skb)
{
	struct packet p = {};
	if (!may_be_dns(skb) || !read_network(skb, &p))
		return NEXT;
	read_transport(skb, &p);
	if (message_in(skb, &p, ETH_HLEN) == QUERY)
		note_exchange(skb, &p);
	return NEXT;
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
	if (!is_detour(skb->mark))
		return may_be_dns(skb) ? inspect(skb, FROM_NODE) : NEXT;
	return send_back(skb, true);
}

/* Egress of the node's end of a pod's netkit device. A packet from another netkit device passes no ingress. Cilium has
 * applied both pods' policies and undone its NAT by now, so a response comes back here after its detour. */
SEC("tc")
int sally_dns_nk(struct __sk_buff *skb)
{
	if (skb->mark == mark_of(skb->ifindex)) {
		skb->mark = 0;
		return NEXT;
	}
	if (skb->ingress_ifindex || is_detour(skb->mark))
		return send_back(skb, true);
	/* The node's own packets have passed netfilter, and Cilium still needs their fwmarks. */
	__u32 magic = skb->mark & 0xf00;
	bool from_node = magic == 0xa00 || magic == 0xb00 || magic == 0xc00;
	return !from_node && may_be_dns(skb) ? inspect(skb, TO_NETKIT) : NEXT;
}
