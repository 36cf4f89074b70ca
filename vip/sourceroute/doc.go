// Package sourceroute routes packets by their source address. A packet from a VIP leaves by the VIP's own interface,
// even if the host's routes would choose another. It goes to the next hop of that interface's default route.
//
// Each address family has one routing table that all VIPs share. It has the kernel routes to the destinations of the
// EgressRoutes, and one ip rule sends the packets from the tunnel to it. Where the VIPs need different routes, each also has its
// own table, which the kernel consults first. The host's own packets follow the host's own routes.
//
// # Outward tables
//
// A VIP's own table is called its outward table. The VIP's fwmark selects it, because routing comes before SNAT, and the packet
// does not have the VIP as its source yet.
//
// The option gateway= of --vip names a VIP's router. Such a VIP gets an outward table whenever the host's routes lead elsewhere,
// even if it is the only VIP. The shared table would not be enough, because it covers only the current destinations and the
// partners that still have connections.
//
// Outward tables have these consequences:
//
//   - A packet has the VIP's fwmark only while it is routed. To the ip rules of an agent on the same host, that fwmark means
//     "send into the tunnel".
//   - The BPF fast path and package nexthop do their own route lookups, and must pass the fwmark. In BPF that needs
//     Linux 6.10, so the fast path passes it only if the shared table cannot serve all VIPs (NeedVIPTables). Otherwise a
//     lookup without the fwmark can at worst pick a wrong interface, which the fast path detects itself.
//   - The gateway's ICMP errors to a partner need the same table, or path MTU discovery would fail. A further bit in the fwmark
//     tells them from an agent's ICMP errors, which must enter the tunnel.
//   - An outward table that leads away from the host's default route covers all addresses, because a connection can outlast the
//     removal of its destination from an EgressRoute. An nftables rule drops the packets of a VIP with gateway= that would use
//     another interface.
//   - The shared table is still needed, because the reverse-path filter looks up replies without a VIP's fwmark.
//   - A gateway removes the outward tables only at its start, when it holds no VIP and no packet depends on them.
package sourceroute
