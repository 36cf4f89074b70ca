// Package nexthop checks that the next hops of each VIP hear this gateway. It asks them by ordinary ARP and neighbour
// discovery: from the host's own address, and from each VIP that the gateway holds. A request from a VIP also teaches
// the new holder to a router that ignores gratuitous ARP.
//
// Silence is counted in timer ticks and not in elapsed time, so a stall of this host does not count as missed answers.
// A standby reports silence sooner and for longer than a holder. During an outage of the router, no standby therefore
// looks healthier than the holder, and no VIP moves.
//
// Working traffic outranks these requests. While no next hop of an interface answers, the holder samples the TCP
// headers that arrive there for the VIP. An acknowledgement that advances proves both directions, and turns the problem
// into a note for two seconds. Other packets prove nothing, because retransmissions and UDP streams also arrive after a
// cut in one direction. If one next hop answers, replies may have come through it, and prove nothing about a silent
// one.
package nexthop
