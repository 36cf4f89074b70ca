/* Reports of TCP connections whose conntrack entry the process has to correct (datapath/conntrack/liberal.go). */

/* Conntrack drops an RST that lies 2 GiB or more after the last ACK that it saw in its window. A report after an eighth
 * of that leaves the process the other seven eighths to act. */
#define STRIDE (1u << 28)

struct stale {
	struct key flow;
	__u32 reply; /* conntrack knows the flow by the opposite direction */
	__u32 reset;
};

struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 1 << 19);
} sally_stale SEC(".maps");

static __always_inline bool report(const struct key *flow, struct packet *p, bool reply, bool reset)
{
	if (flow->protocol != IPPROTO_TCP)
		return true;
	struct stale *s = ROOM(p, struct stale);
	s->flow = *flow;
	s->reply = reply;
	s->reset = reset;
	return !bpf_ringbuf_output(&sally_stale, s, sizeof(*s), 0);
}

/* Reports the flow each time that the ACKs of one direction have moved by STRIDE. acked is the ACK of the last report,
 * or 0 before the first packet. If the ring is full, the next packet tries again. */
static __always_inline void follow_acks(const struct key *flow, bool reply, struct packet *p, __u32 *acked)
{
	__u32 last = ONCE(*acked);
	if (flow->protocol != IPPROTO_TCP || (last && p->ack - last + STRIDE < 2 * STRIDE))
		return;
	if (!last || report(flow, p, reply, false))
		ONCE(*acked) = p->ack | 1;
}
