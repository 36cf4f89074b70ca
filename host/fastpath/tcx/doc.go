// Package tcx lets the packets of established connections bypass netfilter, on their pod's node (NodePath) and on the gateway
// (Gateway).
//
// The "slow path" is netfilter and routing. It decides on the first packets of every flow, and then on one packet a second. BPF
// programs repeat that decision for the flow's other packets, in both directions. On a node they can send a pod's packet only
// into the tunnel, to the remote endpoint that the slow path chose. A flow that they do not know takes the slow path.
//
// It needs Linux 6.6 (tcx). The programs live as long as the process, and leave nothing behind.
//
// # What a flow's lease covers
//
// A flow's lease is its permission to bypass netfilter for one second, and is unrelated to a VIP's lease. When it expires, the
// flow takes the slow path again. It covers only packets that resemble those that passed the slow path unchanged: they must have
// the same DSCP, and must not be larger. The size matters because bpf_fib_lookup ignores a kernel route's MTU unless that MTU is
// locked. On the pod's node, replies are exempt from the size check.
//
// A packet renews the lease only at the end of the slow path, when it has passed the filters. One kind of filter comes later
// still: a BPF program that is attached after Sallyport's on a pod's interface. The kernel sends no event for such a program, so
// the agent looks for one every half second.
//
// The programs repeat the route and neighbour lookup once per kernel tick. A lookup for every packet would get slower with every
// ip rule on the host. As a result, after a failover the programs use the old holder's MAC for up to one tick. With ECMP,
// bpf_fib_lookup can choose another next hop than the kernel does for the packet itself. If that hop is on another interface,
// the packet takes the slow path.
//
// # Beside a CNI's programs
//
// Beside Cilium and Calico's eBPF data plane, the programs replace only the way through netfilter. The CNI's programs see every
// packet of a pod, and every packet that leaves the host:
//
//	pod → CNI: policy → NIC: sally_from_cni → CNI: host policy → gateway
//	pod ← CNI: policy ← cilium_host, or the pod's veth ← NIC: sally_from_wire ← gateway
//
// Calico leaves a packet that it would masquerade to the stack, so sally_from_pod follows Calico's program at the veth. Without
// eBPF host routing Cilium ends the chain there, and the pod's own packets stay on the node's slow path.
//
// A wrong order of the programs costs only speed. No decapsulated packet meets another program at the NIC, and a pod's packet
// proves by its place or by its fwmark that the CNI has seen it. The agent and the gateway restore the order when they check the
// interfaces. They recognise the CNI's programs by their pinned links: see bpf.KindOf.
//
// # Tunnel headers
//
// The programs encapsulate and decapsulate packets themselves, and bypass the VXLAN device. Over IPv6 the device still
// encapsulates GSO packets, because each segment needs its own checksum. The device also decapsulates GSO packets,
// unless the kernel has BPF_F_ADJ_ROOM_DECAP_L4_UDP. Linux 7.3 has that flag, and 6.18 does not.
//
// The programs also encapsulate and decapsulate the TCP packets of flows that are not on the fast path. The inner packet then
// passes netfilter as usual, so the programs need not do its NAT. Only the outer tunnel packet skips the OUTPUT and INPUT chains.
//
// Skipping those chains needs a second kind of lease, also of one second, for each pair of tunnel ends. A tunnel packet renews it
// by passing the chains. A packet that has skipped them never renews a flow's lease. Otherwise a flow's second could begin just
// as that of the tunnel ends expires, and a new rule in those chains could be missed for two seconds.
//
// No tunnel packet skips the chains on a node with IPsec policies, or with other software's filters on its interface. The agent
// checks for these when pods or VIPs change, and every 10 to 30 seconds.
//
// Other software may have a rule that sets the DSCP of tunnel packets. On a gateway, such a rule keeps the replies on the slow
// path. On a pod's node, it only makes the tunnel packets pass the VXLAN device and OUTPUT.
//
// For TCP, the programs copy the inner IPv4 ID to the outer header, because GRO merges only packets with consecutive
// IDs. Two connections can therefore use the same outer ID at once. Tunnel packets lack the DF flag, so RFC 6864
// forbids that, but it matters only if the network fragments them.
//
// Between a gateway and the pods on its own node, a program loops packets back at the VXLAN device, even with --fast-path=false.
// Netfilter still sees these packets. Without that program they would go through lo, where the kernel would segment GSO packets.
package tcx
