// Package sourceroute routes packets by their source address. A packet from a VIP leaves by the VIP's own interface,
// even if the host's routes would choose another. It goes to the next hop of that interface's default route.
//
// The shared table of an address family has the destinations of all VIPs, and one ip rule sends packets from the tunnel
// to it. Where the VIPs need different routes, each also has its own table, which comes first. The shared table then
// serves only the reverse-path filter. The host's own packets follow the host's own routes.
//
// # Outward tables
//
// Routing comes before SNAT, so a packet's source address cannot select the VIP's router. A VIP's own table, its
// outward table, is therefore selected by the VIP's fwmark. Even a lone VIP with gateway= gets such a table if the
// host's routes lead elsewhere, because the shared table has only the current destinations and the partners that still
// have connections.
//
//   - A packet has that fwmark only while it is routed, because the host's agent uses the same fwmarks for the tunnel.
//     The fast path and the search for next hops pass the fwmark to their route lookups. The fast path needs Linux 6.10
//     for that, so it passes none while the host's routes differ only by the interface, which the fast path checks.
//   - The gateway's ICMP errors to a partner need the same table, or path MTU discovery would fail. One further bit
//     tells them from an agent's errors, which enter the tunnel.
//   - An outward table that leads away from the host's default route covers all addresses, because a connection can
//     outlive its route's destination. A rule drops the packets of a VIP with gateway= that would use another
//     interface.
//   - The shared table is still needed, because the reverse-path filter looks up replies without a VIP's fwmark.
//   - A gateway removes the outward tables only at its start, when it holds no VIP and no packet depends on them.
package sourceroute
