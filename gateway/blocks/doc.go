// Package blocks checks that the other gateways have the same blocks of egress IPs, and that the routers deliver them.
// The same test finds a VIP whose own IP packets a switch port drops.
//
// A block's addresses are on no interface, so there is nothing to claim or to remove. The rules of the fence and of the
// relays match the block's prefix, and test the state of its VIP.
//
// Gateways advertise their blocks in the answers to gossip probes, and one that lacks a block in use is impaired.
//
// The holder of an on-link block does not answer ARP or NDP for unused addresses, so a mistyped block takes no other
// host's traffic. At those addresses only packets from the link count as replies, so that the pods of the gateway's
// node still reach such a host.
//
// # The test of delivery
//
// Every 5 seconds, the holder pings its routers from the VIP, from the first and the last address in use, and from five
// others in turn. A new address goes first. A router that answers only the VIP may just filter pings, so that is a note
// until the block's TCP connections get no reply either. A holder that has seen those connections make progress despite
// the filter keeps to the note, because a partner that is down looks the same.
//
// The holder gives up a VIP whose own packets are dropped only if all of this is true in two tests in a row:
//
//   - A router answers pings from the host's own address. No router answers a ping from the VIP, or rejects a datagram
//     from the VIP to its UDP port 33434.
//   - Pods send TCP SYNs from the VIP. Data counts too if the router has answered the VIP on this gateway before.
//     Keepalives and UDP never count.
//   - None of the VIP's connections gets a reply. Retransmitted TCP data is no reply.
//   - No TCP connection has made progress while the router was ignoring the VIP.
package blocks
