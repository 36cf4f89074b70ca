/* The maps. entries.go has the same layouts. */

#define SLOTS 4096
#define MOST_FLOWS (1 << 16)

/* A pod, a range of pods that the agent does not know yet, or an address in such a range that belongs to no pod. */
struct source {
	__u64 owner; /* for the agent: tells a pod from the next one with its address */
	__u32 class; /* of the destinations that netfilter must see; 0: none */
	__u8 no_pod;
	__u8 named; /* the agent inspects its DNS responses */
	__u16 _;
};

struct range {
	__u32 bits;
	__u8 at[16];
};

struct target {
	__u32 bits, class;
	__u8 at[16];
};

struct port {
	__u32 bits, set;
	__u8 zero, protocol;
	__be16 port;
};

/* A connection. Without a peer it is a pod's socket. With the protocol DATAGRAM, the ports hold a fragment's ID. */
struct flow {
	struct address pod, peer;
	__u64 ports_and_protocol;
};

static __always_inline struct flow flow_of(struct address pod, struct address peer, __u16 pod_port, __u16 peer_port, __u32 protocol)
{
	return (struct flow){pod, peer, (__u64)pod_port << 48 | (__u64)peer_port << 32 | protocol};
}

#define NOBODY ((struct address){})
#define DATAGRAM 256
#define HANDSHAKE 512
#define MASQUERADED 1024

/* The interface indexes of the two inlets. */
struct inlets {
	__u32 packets, responses;
};

/* Where a DNS response came in. */
struct origin {
	__u64 interface; /* 0: the response does not go back */
	__u64 direction; /* the flags of bpf_redirect */
	__u64 macs[2];   /* 12 bytes */
};

struct note {
	struct address address;
	__u64 time, port;
};

#define MAP(name, kind, flags, k, v, most)                                                                             \
	struct {                                                                                                       \
		__uint(type, BPF_MAP_TYPE_##kind);                                                                     \
		__uint(map_flags, flags);                                                                              \
		__uint(max_entries, most);                                                                             \
		__uint(pinning, LIBBPF_PIN_BY_NAME);                                                                   \
		__type(key, k);                                                                                        \
		__type(value, v);                                                                                      \
	} name SEC(".maps")

/* The agent writes these. */
MAP(sally_inlets, ARRAY, 0, __u32, struct inlets, 1);
MAP(sally_pods, HASH, BPF_F_NO_PREALLOC, struct address, struct source, 1 << 14);
MAP(sally_ranges, LPM_TRIE, BPF_F_NO_PREALLOC, struct range, struct source, 1 << 12);
MAP(sally_targets, LPM_TRIE, BPF_F_NO_PREALLOC, struct target, __u32, 1 << 22); /* to a set of ports; 0: all */
MAP(sally_ports, LPM_TRIE, BPF_F_NO_PREALLOC, struct port, __u32, 1 << 20);

/* The programs write these. An entry that is evicted or missing only ever sends more packets to netfilter. */

/* The path of a connection's other direction: BY_TUNNEL, or the time of the last packet on the direct path. */
MAP(sally_paths, LRU_HASH, 0, struct flow, __u64, MOST_FLOWS);
#define BY_TUNNEL 0
/* The TCP connections that no route matched when they were opened. They have their own map, because they are many.
 * The value is the time at which the pod opened the connection, or 0 if the pod accepted it. */
MAP(sally_older, LRU_HASH, 0, struct flow, __u64, MOST_FLOWS);
/* The sockets that have had a callback. Their peers are in no class, so these entries are never evicted. */
MAP(sally_called, HASH, BPF_F_NO_PREALLOC, struct flow, __u64, MOST_FLOWS);
/* By the last bits of a pod's address: whether the tunnel has had a packet for it. */
MAP(sally_served, ARRAY, 0, __u32, __u32, SLOTS);
/* The interface from which each known pod has sent first, after the CNI has checked the source address. */
MAP(sally_homes, HASH, BPF_F_NO_PREALLOC, struct address, __u32, 1 << 14);
/* By the fwmark of a DNS response that is being inspected. */
MAP(sally_origins, LRU_HASH, 0, __u32, struct origin, 1 << 13);
/* By port: the time of a pod's last DNS query from it, FOR_EVER if sally_servers has it, or 0. */
MAP(sally_asked, ARRAY, 0, __u32, __u64, 1 << 16);
/* The peers and ports, other than 53, that have answered a pod's DNS query. */
MAP(sally_servers, LRU_HASH, 0, struct flow, __u64, 1 << 12);
/* What is known of recent DNS queries. The parts of the key that are set give the kind of the note:
 *   pod               the address has sent a query from another node
 *   pod and its port  the socket has sent a query
 *   peer and ports    the pod of a query that has left by a NIC
 *   with DATAGRAM     a pod has sent this query to another port than 53
 *   with HANDSHAKE    the pod of a TCP SYN, whose sequence number is in the ports
 *   with MASQUERADED  the pod of a TCP connection, by the port that it has on the wire
 *   all               the destination and the source port that a response had before its detour */
MAP(sally_notes, LRU_HASH, 0, struct flow, struct note, 1 << 15);

/* Looks up a key of 32 bits. */
static __always_inline void *lookup(void *map, __u32 key)
{
	__u64 word = pair(key, 0);
	return bpf_map_lookup_elem(map, &word);
}

static __always_inline struct source *source_of(const struct address *a)
{
	struct source *s = bpf_map_lookup_elem(&sally_pods, a);
	if (s)
		return s;
	__u64 range[3] = {pair(0, 128), a->high, a->low};
	return bpf_map_lookup_elem(&sally_ranges, (void *)range + 4);
}

/* Sends a packet to the ingress of an inlet, where netfilter sees it. */
static __always_inline int hand_in(struct __sk_buff *skb, bool response, bool ethernet)
{
	struct inlets *in = lookup(&sally_inlets, 0);
	__u64 macs[2] = {pair(bpf_htonl(0x0253414c), bpf_htonl(0x00010200))}; /* to inletMAC, from 02:00:00:00:00:00 */
	if (!in || (!ethernet && !add_ethernet(skb)) || bpf_skb_store_bytes(skb, 0, macs, 2 * ETH_ALEN, 0))
		return DROP;
	return bpf_redirect(response ? READ(in->responses) : READ(in->packets), BPF_F_INGRESS);
}
