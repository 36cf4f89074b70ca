// Package leaks finds the connections of selected pods that bypass the VIP, and decides which of them to end. It compares
// the kernel's connections with the plan, which says which pods use which routes, so it does not depend on the agent's rules. It
// uses no clock and no I/O.
//
// A gap is a time in which a route should have sent a pod's packets to the VIP, and did not. A connection that began in a gap is
// ended at once. A connection that is older than its route is ended only after the time Grace.
//
// The kernel does not record when a connection began, so two searches of conntrack tell the cases apart. Suppose that a pod's
// route gains the destination 203.0.113.0/24. The first search after that finds the pod's connections to this CIDR that bypass
// the VIP, and counts them as older than the route. If a later search finds another one, that one began in a gap.
//
// The Detector thus needs no list of the causes of gaps. It relies on conntrack and not on nftables rules, because the cause of
// a leak may be that the rules are missing. Conntrack also has the connections from before the agent started.
//
// For an FQDN destination, a pod learns a new address only after the agent's rules have that address. So if a connection to the
// address is older than the rule, the pod opened it for another hostname with the same address, and it is no leak. The exception
// is a connection that was already open when the pod's routes gained the FQDN. The pod may have opened that one for the FQDN
// itself, so it counts as older than its route (see existing.go).
//
// The agent ends a leaked TCP connection by a ct mark that makes the node reset it. Deleting the conntrack entry would
// leave the reset to the partner, whose firewall may send none.
//
// A restarted agent knows less. It has forgotten the routes that pods have lost, and cannot tell whether a connection is older
// than an FQDN's address. It does not know the nodes that were removed, so it spares connections that look like pod-to-pod
// traffic. A route to 0.0.0.0/0 can still make it report a connection to a removed node's own address.
package leaks
