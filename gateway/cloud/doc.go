// Package cloud announces VIPs that a cloud's API moves. They are routed VIPs, and a helper program, the "mover", changes their
// route in the cloud. The lease alone decides which gateway SNATs. The gateways relay packets in both directions until the
// cloud has caught up.
//
// The nodes join the gateways' segment, because they cannot reach a public address inside a VPC. Each host's MAC
// follows from its address, so the holder can send to a node without ARP. The outbound relay copies frames at the
// uplink's egress, after the fence, to a multicast address of the gateways. A relayed frame has its own source MAC,
// which tells a partner's packet from a node's.
//
// Some clouds map the VIP to a private address of each gateway, its anchor. An anchor stands for the VIP only in one
// host's kernel: in SNAT, conntrack and the fast path. Replication carries the VIP, and each standby puts in its own
// anchor. Rewriting the VIP to the anchor after SNAT would hide the packets from the fast path. Failing closed requires
// that the cloud drops the packets of an anchor that has no public address.
//
// Packets from an anchor leave only by the anchor's own interface. The gateway drops them at the node's other uplinks,
// which may lead to a NAT gateway. The host's own ICMP from an anchor, such as "fragmentation needed", is redirected to
// the anchor's interface instead.
package cloud
