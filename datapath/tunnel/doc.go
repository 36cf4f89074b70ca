// Package tunnel plans the device, ip rules and kernel routes that carry packets between the nodes and the holder of a VIP. It
// does no I/O: package vxlan applies its plans.
//
// There is one VXLAN-GPE device in external mode. It needs no MAC, FDB or neighbour entries, because each kernel route
// has the tunnel's remote address. Towards the gateways that address is the VIP itself, so a failover needs no change
// on any node.
//
// # Fwmarks and routing tables
//
// Each VIP has a slot: a value of the fwmark bits that Sallyport uses. Slot n selects the routing table --table-base + n. The
// highest slot is for the replies from a gateway to the pods. A new VIP gets the slot that its address hashes to, or else the
// next free one. A host's agent and gateway must agree on the slots, so both record each slot's VIP in an ip rule of priority
// 32768. That is after the kernel's default rules, so the rule does not affect routing.
//
// Every packet of the host walks the ip rules. With more than two VIPs of one address family, a further rule therefore
// lets unmarked packets skip the VIPs' rules. That rule is left out if it would also skip a rule of other software.
package tunnel
