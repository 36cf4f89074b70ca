// Package leaks finds the connections of selected pods that bypass the VIP, and decides which of them to end. It compares
// the kernel's connections with the plan, which says which pods use which routes, so it does not depend on the agent's rules. It
// uses no clock and no I/O.
//
// A gap is a time in which a route should have steered a pod's packets to the VIP, and did not. The kernel does not record when
// a connection began. So after a pod gains a destination, the first search of conntrack counts the pod's unsteered connections
// to that destination as older than the route. Any that a later search finds in addition began in a gap. Such a connection is
// ended at once, and an older one after the time Grace.
//
// The detector thus needs no list of the causes of gaps. It reads conntrack because a rule cannot report that it is
// missing, and because conntrack also has the connections from before the agent started.
//
// For an FQDN destination, a pod learns a new address only after that address is steered. An earlier connection to the address
// was therefore opened for another hostname that shares it, and is no leak. The exception is a connection that is also older
// than the pod's route for the FQDN.
//
// The agent ends a leaked TCP connection by a ct mark that makes the node reset it. Deleting the conntrack entry would
// leave the reset to the partner, whose firewall may send none.
//
// A restarted agent knows less. It has forgotten the routes that pods have lost, and cannot tell whether a connection is older
// than an FQDN's address. It does not know the nodes that were removed, so it spares connections that look like pod-to-pod
// traffic. A route to 0.0.0.0/0 can still make it report a connection to a removed node's own address.
package leaks
