// Package steer builds the agent's nftables rules. They mark the packets of selected pods for the tunnel, drop such
// packets on any other interface, and preserve their source address until a gateway SNATs it. The package is pure.
// Table lists the paths of a packet.
//
// # Classification
//
// A rule for each pod or route would make every packet slower as the cluster grows. So pods with the same routes share
// a class. One nftables map translates the source address to the class. A second map translates class, destination,
// protocol and port to the VIP. Overlaps, except lists and precedence are resolved before the maps are written. For
// these maps, a route with a pool is one route for each VIP. Routes that many classes have in common get a class of
// their own: see cluster.LayeredClassifier.
//
// No route may match the cluster's own addresses. Subtracting them from each destination would cost routes times nodes,
// so they are in separate hash sets, one for each prefix length, which are checked between the two maps.
//
// # Pods that the agent does not know
//
// A pod that the agent does not know yet may be selected, so its packets to any route's destination are dropped. The
// drop comes after the conntrack lookup, so that the pod's replies to inbound connections still pass. It comes before
// conntrack confirms the entry, so that the retransmission is evaluated again. A packet that matches one of the pod's
// own routes is steered, regardless of other routes.
//
// # Other software's marks
//
// A host's rule with CONNMARK --save-mark copies the fwmark over the ct mark, which records the connection's VIP. A
// steered packet therefore has its fwmark again while it passes the host's mangle rules in postrouting. The two chains
// for that add CPU time to every connection, so a node gets them only with its first selected pod or callback.
//
// # Hairpin
//
// When a pod connects to a VIP, its own node DNATs the connection, as kube-proxy would. If the connection went through the
// holder, an endpoint on the client's node would reply directly, from the wrong address.
//
// # DNS responses
//
// Responses about FQDN destinations must not pass while no agent inspects them. One chain marks a response before
// NFQUEUE, and the agent's verdict clears the mark. A second chain therefore sees the mark only while no agent reads
// the queue. It compares hostnames only in that case, so the cost of its rules does not matter. The NFQUEUE rule is in
// a separate table, sally_dns, so that a kernel without NFQUEUE still accepts the steering rules.
package steer
