// Package steer builds the agent's nftables rules. They mark the packets of selected pods for the tunnel, drop such packets on
// any other interface, and preserve their source address until a gateway SNATs it. The package only describes the rules, and
// does no I/O. Start at Node.Table.
//
// # Classification
//
// A rule for each pod or route would make every packet slower as the cluster grows. So pods with the same routes share a class.
// One nftables map translates the source address to the class. A second map translates class, destination, protocol and port to
// the VIP. Overlaps, except lists and precedence are resolved before the maps are written. For these maps, a route with several
// VIPs counts as one route for each VIP. Routes that many classes have in common get a class of their own: see
// cluster.LayeredClassifier.
//
// No route may match the cluster's own addresses. Subtracting them from each destination would need map elements in proportion
// to routes times nodes. So they are in separate hash sets, one for each prefix length, which are checked between the two maps.
//
// # Packets that no route steers
//
// Some of these must not leave either, such as those of a pod that the agent does not know yet. Package cluster lists them as
// "holds", and holds.go has their rules. unsteered.go ends the established connections that bypass the VIP. closed.go has the
// substitutes for a table that is missing. All of them are built from one Node, and none reads another's chains.
//
// # Other software's marks
//
// The ct mark records a connection's VIP. Other software on the host may have a rule with CONNMARK --save-mark, which
// overwrites the ct mark with the packet's fwmark. That would erase the VIP, because the fwmark is cleared once the packet has been
// routed into the tunnel. So in postrouting, one chain sets the fwmark again before the host's mangle rules, and another clears it
// after them. These two chains add CPU time to every connection, so a node gets them only with its first selected pod or callback
// (an inbound connection to a VIP).
//
// # Hairpin
//
// When a pod connects to a VIP, its own node DNATs the connection, as kube-proxy would. If the connection went through the
// holder, a Service endpoint on the client's node would reply directly, from the wrong address.
//
// # DNS responses
//
// The agent reads the pods' DNS responses from an NFQUEUE, to learn the addresses of FQDN destinations. Responses about those
// hostnames must not pass while no agent inspects them. One chain sets a fwmark on a response before the queue, and the agent's
// verdict clears it. A chain after the queue therefore sees the fwmark only while no agent reads the queue. That chain then drops
// the responses about the routes' hostnames. Its rules are slow, but do not run while an agent is up. The NFQUEUE rule is in a
// separate table, sally_dns, so that a kernel without NFQUEUE still accepts the steering rules.
package steer
