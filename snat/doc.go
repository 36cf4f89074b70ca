// Package snat builds the gateway's nftables rules. They accept a node's packet only if a route allows it, SNAT it to the VIP,
// and send the replies back. Every gateway has all of these rules in its kernel before it holds a VIP. The package does no I/O.
// The comment at the top of paths.go follows a packet through the chains.
//
// A connection's ct mark identifies its VIP and its route. The fwmark has no room for the route's ID. If other software erases the
// ct mark, the gateway cannot choose the source address, and drops the connection. A VIP can have a "block", a CIDR of further
// egress IPs. SNAT then looks up the source address in an nftables map, by the route's ID.
//
// # Source ports
//
// An SNAT rule has one range of ports, but the NodePorts split the usable ports into an upper and a lower range. A connection
// normally stays in the range of its original port. When a destination has used much of the upper range, one more rule sends a
// random share of that destination's new connections to the lower range. The gateway sets that share each time that it has
// counted the ports in use. Other destinations have no such rule, so their connections keep the pod's port.
//
// # Callbacks
//
// A callback is an inbound connection to a VIP. The gateway DNATs it to a pod of a LoadBalancer Service, but first checks the
// caller, which is the connection's source. That takes two lookups. A hash map gives the number of the list of allowed callers
// for the VIP, protocol and port. An interval map then gives the route for that number and the source address. Ports with the
// same callers share a list, so a Service with 10 ports and 100 CIDRs costs 110 elements, and not 1,000.
//
// The pod's node must send the replies back through the VIP. Until the pod has replied, the tunnel packets therefore have the VIP
// as their outer source. The agent learns the return path from that source, and needs no list of Services. The gateway routes the
// caller's later packets as it routes replies to the pod's outbound connections. So a connection survives while its pod is not ready.
//
// A TCP packet is dropped if it neither opens a connection nor belongs to a known one. A pod would answer it with an
// RST, although another gateway may know the connection.
//
// A new connection to a Service without an endpoint is dropped and not rejected, so that the caller's retransmission succeeds as
// soon as a pod is ready. A UDP flow is moved away from a pod that is no longer ready, because its sender would not notice that
// the datagrams are lost.
//
// For session affinity, each endpoint has a set of its clients, which the rules fill and which is deleted with the
// endpoint. These sets are not replicated. Instead, a consistent hash chooses the endpoint for a client that is in no
// set, so a new holder repeats the old holder's choice unless endpoints were added in between.
//
// # Bandwidth
//
// Bandwidth is policed by nftables and not shaped, because Sallyport must not own a host's root qdisc.
package snat
