// Package routed announces VIPs that the network delivers by a route. The holder has such a VIP on the "segment", a VXLAN
// network between the gateways, where a BGP speaker can see it. The network may deliver the VIP's packets to any gateway, which
// relays them to the holder.
//
// The VIP is an address of sally-vip, the device of package vip/segment. The relay is a netdev rule that stays in the
// kernel: if the VIP is no local address, it forwards the packet to the VIP's neighbour on the segment. It acts before
// routing, conntrack and the host's firewall.
//
// Removing the address both starts the relay and withdraws the BGP route. The agent therefore removes a routed VIP as
// soon as its fence has closed, and the address has a lifetime in case the agent is dead too.
//
// Standbys keep the holder's neighbour entry resolved, and a holder deletes its own entry for the VIP. Entries thus
// lead only to later holders, and a successor never queues packets for itself. Each gateway also sends a frame to the
// others every second, so that a blocked segment shows before a failover needs it.
//
// Sallyport has no BGP code. A router accepts one session per address, and a CNI often has it. A separate speaker also
// keeps announcing the CIDR that covers the VIPs while the gateway is dead. All common speakers can announce an
// interface's addresses.
package routed
