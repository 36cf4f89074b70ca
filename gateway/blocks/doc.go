// Package blocks checks that the other gateways have the same blocks, and that the routers deliver them. A block is a CIDR of
// further egress IPs that moves with a VIP. The test of delivery also finds out if a switch port drops the IP packets from the
// VIP itself.
//
// A block's addresses are on no interface, so a holder has nothing to add or to remove. Two sets of rules match the block's
// prefix, and act on it as they do on its VIP: the fence, which silences a VIP when its lease expires, and the relays, which
// pass its packets to the new holder after a move.
//
// Gateways advertise their blocks in the answers to gossip probes, and a gateway that lacks a block in use counts as impaired:
// the election prefers the others.
//
// A block is "on-link" if it lies in a connected subnet of the router, which then resolves each address by ARP or NDP. The holder
// does not answer for the addresses that no EgressRoute uses, so a mistyped block takes no other host's traffic. A packet to an
// unused address is treated as a partner's reply only if it arrives from the link. So the pods of the gateway's own node still
// reach a host that has such an address.
//
// # The test of delivery
//
// Every 5 seconds, the holder pings its routers from the VIP, from the first and the last used address of the block, and from
// five other used addresses in turn. A newly used address is tested first.
//
// A connection makes "progress" when a partner proves that it receives the holder's packets, as by an ACK for new data. If a
// router answers only the VIP, the status depends on the block's TCP connections:
//
//   - They have made progress while the pings were lost: a note. The router is then known to filter pings. Later silence
//     changes nothing, because the partner may be down.
//   - They get no reply either: a problem.
//   - There is no evidence yet: a note.
//
// The holder gives up a VIP whose own packets are dropped only if all of this is true in two tests in a row:
//
//   - A router answers pings from the host's own address. No router answers a ping from the VIP, or rejects a datagram
//     from the VIP to its UDP port 33434.
//   - Pods send TCP SYNs from the VIP. TCP data and the datagrams of established UDP flows count too, if a router has
//     answered the VIP on any gateway before. Keepalives never count.
//   - None of the VIP's connections gets a reply. Retransmitted TCP data is no reply.
//   - No TCP connection has made progress while the router was ignoring the VIP.
package blocks
