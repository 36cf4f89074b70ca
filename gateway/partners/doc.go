// Package partners finds the partners that do not answer a route's new TCP connections, as after the VIP was taken off an
// allowlist. It reads conntrack's events, and adds no rule and no packet.
//
// A target is a partner's address and port. It counts as failing only if it should answer, and leaves new connections
// unanswered. It should answer if it has done so before, or if the route names its host. So a port scan raises no alarm, and
// nor does an idle route. Open connections do not show that a target is fine, because a stateful firewall lets them continue
// after an allowlist has changed. A SYN-ACK that reaches the holder does show it, whatever becomes of it in the cluster.
//
// A partner that is down looks the same as one that blocks the VIP, and so does a fault behind the gateways' router. Another
// gateway would do no better, so a failing target causes no failover.
//
// A SYN that the holder's own firewall drops never reaches the partner, and is not held against it. But a route that may have
// lost one since its last answer no longer counts as answered.
//
// Standbys learn the targets from the replicated connections, and which of them are failing from the holder's gossip (package
// news). A new holder continues with both, and so does a gateway that restarts.
package partners
