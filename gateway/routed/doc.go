// Package routed announces VIPs that the network delivers by a route, and not by ARP. The holder has such a VIP on the
// "segment", a VXLAN network between the gateways, where a BGP speaker can see it. The network may deliver the VIP's packets to
// any gateway, which relays them to the holder.
//
// On the holder, the VIP is an address of sally-vip, the segment's device (package vip/segment). The relay is an nftables netdev
// rule that stays in the kernel. If the VIP is no local address, the rule forwards the packet over the segment, to the MAC in
// the VIP's neighbour entry. The rule acts before routing, conntrack and the host's firewall.
//
// Removing the address both starts the relay and withdraws the BGP route. The agent therefore removes a routed VIP as soon as
// the gateway's lease has run out in the kernel (package fence), even if the gateway hangs. If the agent is dead too, the
// kernel removes the address when its lifetime (valid_lft) ends, because only the holder renews it.
//
// Each standby keeps its neighbour entry for the VIP resolved to the holder. The kernel would otherwise queue packets during the
// ARP or NDP lookup, and lose them if this gateway became the holder meanwhile. The holder deletes its own entry, which has the
// MAC of an earlier holder. So a gateway relays only to one that has held the VIP more recently.
//
// Each gateway also sends a frame to the others every second, so that a blocked segment shows before a failover needs it.
//
// Sallyport has no BGP code. A router accepts one BGP session per peer address, and the CNI often uses the node's session. Also,
// while the gateway process is dead, a separate speaker keeps announcing the CIDR that covers the VIPs. All common speakers can
// announce an interface's addresses.
package routed
