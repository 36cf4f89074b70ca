// Package blocks checks that the other gateways have the same blocks of egress IPs, and that the routers deliver them.
// The same test finds a VIP whose own IP packets a switch port drops.
//
// A block's addresses are on no interface, so there is nothing to claim or to remove. The rules of the fence and of the
// relays match the block's prefix, and test the state of its VIP.
//
// Gateways advertise their blocks in the answers to gossip probes, and one that lacks a block in use is impaired. A
// gateway of a release without blocks cannot know that, so the others ignore its candidacy for one lease.
//
// The holder of an on-link block does not answer ARP or NDP for unused addresses, so a mistyped block takes no other
// host's traffic. At those addresses only packets from the link count as replies, so that the pods of the gateway's
// node still reach such a host.
package blocks
