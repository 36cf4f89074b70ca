/* Recognises DNS messages, and records which pod has queried which server. dns.h finds a response's pod by these notes. */

#define DNS bpf_htons(53)
#define QUERY_LASTS (30 * 1000000000ull)
#define FOR_EVER (1ull << 62) /* a time that stays recent */

static __always_inline bool is_noted(const struct flow *key, struct note *into)
{
	struct note *n = bpf_map_lookup_elem(&sally_notes, key);
	if (!n)
		return false;
	*into = *n;
	return is_recent(into->time, QUERY_LASTS);
}

static __always_inline bool note(const struct flow *key, struct address address, __be16 port)
{
	struct note n = {address, bpf_ktime_get_ns(), port};
	return !bpf_map_update_elem(&sally_notes, key, &n, BPF_ANY);
}

enum message { NO_MESSAGE, QUERY, RESPONSE };

/* A name with more labels is not read to its end. */
#define MOST_LABELS 12

/* Reports whether the DNS header at this offset of the frame says that there is one question. */
static __always_inline bool has_one_question(struct __sk_buff *skb, __u32 header, __u64 *word)
{
	return !bpf_skb_load_bytes(skb, header, word, 8) && ((__be16 *)word)[2] == bpf_htons(1) && !(((__u8 *)word)[2] & 0x78);
}

/* Returns the kind of DNS message in a UDP datagram (RFC 1035, 4.1). network is the offset of the IP header. */
static __noinline enum message message_in(struct __sk_buff *skb, const struct packet *p, __u32 network)
{
	__u64 word = 0;
	__u8 *bytes = (__u8 *)&word;
	__u32 at = network + p->transport + 8;
	if (p->unclear || p->protocol != IPPROTO_UDP || !has_one_question(skb, at, &word))
		return NO_MESSAGE;
	enum message kind = bytes[2] & 0x80 ? RESPONSE : QUERY;
	if (kind == QUERY && ((__be16 *)&word)[3]) /* it has answers */
		return NO_MESSAGE;
	at += 12;
#pragma unroll
	for (int label = 0; label < MOST_LABELS; label++) {
		if (bpf_skb_load_bytes(skb, at, &word, 5) || bytes[0] > 63)
			return NO_MESSAGE;
		if (!bytes[0]) /* the type follows, and the class IN */
			return label && (bytes[1] || bytes[2]) && !bytes[3] && bytes[4] == 1 ? kind : NO_MESSAGE;
		if (bytes[1] <= ' ' || bytes[1] > '~')
			return NO_MESSAGE;
		at += 1 + bytes[0];
	}
	return kind;
}

static __always_inline bool is_server(const struct address *a, __be16 port)
{
	struct flow server = flow_of(NOBODY, *a, 0, port, 0);
	return port == DNS || bpf_map_lookup_elem(&sally_servers, &server);
}

/* Reports whether a pod's socket has recently sent a packet to port 53. */
static __always_inline bool is_asking(const struct address *pod, __be16 port, __u8 protocol)
{
	struct flow socket = flow_of(*pod, NOBODY, port, 0, protocol);
	struct note n;
	return is_noted(&socket, &n);
}

static __always_inline __u64 id_of(struct __sk_buff *skb, const struct packet *p)
{
	__u64 word = 0;
	load(skb, p->transport + 8, &word, 2);
	return *(__be16 *)&word;
}

/* Returns the key of a query, or of its response. The masquerade may change the port, but not the ID in the message. */
static __always_inline struct flow query_of(struct __sk_buff *skb, const struct packet *p, bool response)
{
	__u64 id = p->protocol == IPPROTO_UDP ? id_of(skb, p) : response ? p->dport : p->sport;
	return flow_of(NOBODY, response ? p->src : p->dst, response ? p->sport : p->dport, id, p->protocol);
}

/* Records a pod's query to another port than 53, for note_server. */
static __noinline void note_exchange(struct __sk_buff *skb, const struct packet *p)
{
	struct flow key = query_of(skb, p, false);
	key.ports_and_protocol |= DATAGRAM;
	if (p->dport != DNS)
		note(&key, NOBODY, 0);
}

/* The response to a pod's query shows that its sender is a DNS server. A response alone would not, because anybody can
 * send one. */
static __noinline void note_server(struct __sk_buff *skb, const struct packet *p)
{
	struct flow key = query_of(skb, p, true);
	key.ports_and_protocol |= DATAGRAM;
	struct note n;
	__u64 *asked = lookup(&sally_asked, p->sport), ever = FOR_EVER;
	if (p->sport == DNS || !asked || !is_noted(&key, &n))
		return;
	key = flow_of(NOBODY, p->src, 0, p->sport, 0);
	if (bpf_map_lookup_elem(&sally_servers, &key) || !bpf_map_update_elem(&sally_servers, &key, &ever, BPF_ANY))
		*asked = FOR_EVER;
}

/* Returns the key of a TCP SYN, or of its SYN-ACK. The masquerade does not change the sequence number. */
static __always_inline struct flow handshake_of(struct __sk_buff *skb, const struct packet *p, bool response)
{
	__u64 word = 0;
	load(skb, p->transport + (response ? 8 : 4), &word, 4);
	__u32 sequence = bpf_ntohl(*(__be32 *)&word) - response;
	return flow_of(NOBODY, response ? p->src : p->dst, sequence >> 16, sequence, HANDSHAKE);
}

/* Returns the key of a TCP connection to a DNS server, by a response that still has the port of the masquerade. */
static __always_inline struct flow masqueraded_of(const struct packet *p)
{
	return flow_of(NOBODY, p->src, p->sport, p->dport, MASQUERADED + p->protocol);
}

/* Records the pod of the connection that a DNS server accepts. */
static __noinline void note_handshake(struct __sk_buff *skb, const struct packet *p)
{
	struct flow key = handshake_of(skb, p, true);
	struct note n = {};
	bool of_pod = is_noted(&key, &n);
	key = masqueraded_of(p), n.time = FOR_EVER;
	if (of_pod)
		bpf_map_update_elem(&sally_notes, &key, &n, BPF_ANY);
	else
		bpf_map_delete_elem(&sally_notes, &key);
}

/* Records the pod of a DNS query that leaves by a NIC. */
static __noinline void note_query(struct __sk_buff *skb, const struct packet *p, enum message kind)
{
	if (p->unclear || (kind != QUERY && !is_server(&p->dst, p->dport) && !is_asking(&p->src, p->sport, p->protocol)))
		return;
	struct flow key = query_of(skb, p, false);
	struct note n = {p->src, bpf_ktime_get_ns()};
	bpf_map_update_elem(&sally_notes, &key, &n, BPF_ANY);
	if (p->flags & SYN) {
		key = handshake_of(skb, p, false);
		bpf_map_update_elem(&sally_notes, &key, &n, BPF_ANY);
	}
}
