// Package leaks finds the connections of selected pods that bypass the VIP, and decides which of them to end. It compares
// the kernel's connections with the plan, so it does not depend on the agent's rules. It uses no clock and no I/O.
//
// A connection began in a gap if a route should have steered it then. The kernel does not record when a connection
// began. So the first search after a pod gains a destination takes its connections there as older than the route, and
// any that a later search adds began in a gap. A connection of a gap ends at once, and an older one after a Grace.
//
// The detector thus needs no list of the causes of gaps. It reads conntrack because a rule cannot report that it is
// missing, and because conntrack also has the connections from before the agent started.
//
// A pod learns a hostname's new address only after that address is steered. An earlier connection to the address
// therefore went to another site, and is no leak, unless it is also older than the pod's route for that hostname.
//
// The agent ends a leaked TCP connection by a ct mark that makes the node reset it. Deleting the conntrack entry would
// leave the reset to the partner, whose firewall may send none.
//
// A restarted agent knows less. It has forgotten the routes that pods have lost, and cannot tell who had a hostname's
// address first. It does not know the nodes that were removed, so it spares connections that look like pod-to-pod
// traffic. A route to 0.0.0.0/0 can still make it report a connection to a removed node's own address.
package leaks
