// Package gossip carries small encrypted datagrams between the gateways, and tracks which gateways exist. It is built
// on memberlist, and adds what an election needs. A message goes to every known peer, even if memberlist considers that
// peer dead. So when a partition heals, the first datagram reaches the other side, and the two sides rejoin within
// seconds. Mistakes in keys, names and addresses are reported as Problems.
//
// Delivery is best effort and not in order.
//
// The datagrams have a high socket priority, so that pods' traffic that fills this host's link cannot delay them. They have no
// DSCP, because some networks drop marked packets.
package gossip
