// Package gossip carries small encrypted datagrams between the replicas of a gateway, and knows which replicas there
// are. It is built on memberlist and adds what an election needs. A message goes to every known peer, whatever
// memberlist thinks of its health, so the two halves of a partition hear each other with the first datagram after it
// heals. The halves re-join within seconds. Mistakes in keys, names and addresses are reported as Problems.
//
// Delivery is best effort and not in order.
//
// The datagrams have a high socket priority, so that an upload cannot delay them. They have no DSCP, because some
// networks drop marked packets.
package gossip
