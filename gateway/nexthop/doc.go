// Package nexthop checks that this gateway can reach the next hops of each VIP. It asks them by ordinary ARP and
// neighbour discovery: from the host's own address, and from each VIP that the gateway holds. A request from a VIP also
// teaches the new holder to a router that ignores gratuitous ARP.
//
// Silence is counted in timer ticks and not in elapsed time, so a stall of this host does not count as missed answers.
//
// A VIP moves to a standby that looks healthier than its holder. If the router is down for all gateways, such a move would be
// useless. So a standby reports silence sooner than a holder, and keeps reporting it for longer. It then never looks healthier
// during a shared outage.
//
// Working traffic is better evidence than these requests. While no next hop of an interface answers, the holder samples the TCP
// headers that arrive there for the VIP. An acknowledgement number that advances proves that both directions work. For the next
// two seconds the silence is then only a note in the status, and no fault of this gateway. Other packets prove nothing, because
// retransmissions and UDP streams also arrive after a cut in one direction. TCP is not sampled while any next hop of the
// interface answers: the packets may have come through that one, and would prove nothing about a silent one.
//
// A limit on a switch port's ARP rate looks like a silent next hop while TCP is idle. Repeated requests are broadcast too,
// because some routers ignore unicast ARP.
//
// # Which next hops are asked
//
// A gateway asks the next hops of the routes to each VIP's destinations, on the VIP's interface:
//
//   - Each router of a multipath route or a nexthop group, up to eight for a VIP.
//   - For a VIP that no EgressRoute uses, the router in the option gateway= of --vip, or else that of the default route.
//   - For a VIP with the option via=, also the routers that lead to nodes in other subnets. via= is a second address that moves
//     with the VIP, and to which the nodes send their tunnel packets. These routers are asked from that address.
//   - A destination on the link that is a single address, up to four for a VIP.
//
// In two cases a router is asked only from the host's own address, and not from the VIP: if the network delivers the VIP by a
// route, and if an IPv4 route has an IPv6 next hop.
//
// Some next hops need not answer, so their silence counts only after they have answered once:
//
//   - A destination on the link, or a next hop with a static neighbour entry.
//   - An IPv4 router that is asked from an address outside its subnet. The exception is an onlink router, which must answer
//     if the VIP is in this gateway's own subnet.
//   - An IPv6 router, for a standby whose interface has only a link-local address.
//
// A holder whose router answers neither its own address nor the VIP reports a fault, so that a healthier gateway can take over.
// It does so even if that router has never answered.
package nexthop
