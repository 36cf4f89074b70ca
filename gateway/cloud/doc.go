// Package cloud announces VIPs that a cloud's API moves. They are a kind of routed VIP (package routed): the network delivers
// them by a route, and not by ARP. A helper program, the "mover", changes that route in the cloud. The election's lease alone
// decides which gateway SNATs. Until the cloud has caught up, the gateways relay packets in both directions between the holder
// and the gateway to which the cloud still delivers the VIP.
//
// The gateways share a VXLAN network, the "segment". The nodes join it too, because they cannot reach a public address inside a
// VPC. Each host's MAC follows from its address, so the holder can send to a node without ARP.
//
// A new holder does not know from which gateway the cloud accepts the VIP's packets. So it copies each outgoing frame, at its
// uplink's egress, to the gateways' multicast MAC on the segment, and each other gateway sends the copy on. The copying comes
// after the fence, the rules that drop a VIP's packets on a host without the lease. Inbound, a partner's packet that another
// gateway has relayed has a special source MAC. By that MAC the holder tells it from a packet of a node.
//
// Some clouds map the VIP to a private address of each gateway, its anchor. An anchor stands for the VIP only in one host's
// kernel: in SNAT, conntrack and the fast path. Replication carries the VIP, and each standby puts in its own anchor. The
// alternative, to SNAT to the VIP and then rewrite it to the anchor, would hide the packets from the fast path. Failing closed
// requires that the cloud drops the packets of an anchor that has no public address.
//
// Packets from an anchor leave only by the anchor's own interface. The gateway drops them at the node's other uplinks,
// which may lead to a NAT gateway. The host's own ICMP from an anchor, such as "fragmentation needed", is redirected to
// the anchor's interface instead.
package cloud
