//go:build ignore

#include "packet.h"
#include "pass.h"

/* An end of the tunnel on this host. */
struct end {
	__u32 vip;  /* its number */
	__u32 mark; /* that the tunnel's packets to a VIP, or from it, are given */
};

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(map_flags, BPF_F_NO_PREALLOC); /* an element that is replaced stays whole for who reads it */
	__uint(max_entries, 1);		      /* as many as there are, which the gateway says */
	__type(key, struct address);
	__type(value, struct end);
} sally_ends SEC(".maps");

const volatile __u32 device;
const volatile __u32 marks; /* bits of the mark that are ours */

static __always_inline struct end *open_end(const struct address *a)
{
	struct end *e = bpf_map_lookup_elem(&sally_ends, a);
	return e && is_open(e->vip, bpf_ktime_get_boot_ns()) ? e : NULL;
}

/* At the tunnel device's way out, behind all others: what the tunnel would carry from this host to itself comes
 * in by the device at once, whole, where the tunnel's packets would go by lo, in segments. Of a VIP whose fence is
 * closed, or that is being handed over, it takes the tunnel, where the fence and the relay stand. */
SEC("tcx/egress")
int sally_turn(struct __sk_buff *skb)
{
	struct bpf_tunnel_key key = {}; /* as in tunnel.h */
	struct address far, near;
	/* The kernel tells the ends as if it had been received (bpf_skb_get_tunnel_key, net/core/filter.c). */
	if (skb->protocol == bpf_htons(ETH_P_IPV6)) {
		if (bpf_skb_get_tunnel_key(skb, &key, sizeof(key), BPF_F_TUNINFO_IPV6))
			return NEXT;
		__builtin_memcpy(&far, key.local_ipv6, sizeof(far));
		__builtin_memcpy(&near, key.remote_ipv6, sizeof(near));
	} else {
		if (bpf_skb_get_tunnel_key(skb, &key, sizeof(key), 0))
			return NEXT;
		far = mapped(bpf_htonl(key.local_ipv4));
		near = mapped(bpf_htonl(key.remote_ipv4));
	}
	struct end *to = open_end(&far), *from = open_end(&near);
	if (!to || !from)
		return NEXT;
	skb->mark = (skb->mark & ~marks) | to->mark | from->mark;
	return bpf_redirect(device, BPF_F_INGRESS);
}
