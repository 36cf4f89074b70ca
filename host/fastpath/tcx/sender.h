/* A gateway's rules for tunnel packets check that the inner source is a pod of the sending node. wire_in skips those
 * rules, so it also needs a lease for that pair. */

struct sender {
	struct address node, pod;
};

/* The end of each lease, by bpf_ktime_get_coarse_ns. An evicted pair passes the rules again. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 1 << 13);
	__type(key, struct sender);
	__type(value, __u64);
} sally_senders SEC(".maps");

/* Records that a packet of the pair has passed the rules. */
static __always_inline void sender_came(const struct sender *s)
{
	__u64 end = bpf_ktime_get_coarse_ns() + LEASE;
	__u64 *until = bpf_map_lookup_elem(&sally_senders, s);
	if (until)
		ONCE(*until) = end;
	else
		bpf_map_update_elem(&sally_senders, s, &end, BPF_ANY);
}

static __always_inline bool sender_has_lease(const struct sender *s)
{
	__u64 now = bpf_ktime_get_coarse_ns();
	__u64 *until = bpf_map_lookup_elem(&sally_senders, s);
	return until && now < ONCE(*until);
}
