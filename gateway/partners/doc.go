// Package partners finds the partners that have stopped answering a route's new TCP connections, as after the VIP was
// taken off an allowlist. It reads conntrack's events, and adds no rule and no packet.
//
// A target is a partner's address and port. It counts as failing only if it has answered the route before and now leaves new
// connections unanswered. So a port scan raises no alarm, because its targets never answered, and nor does an idle route. Open
// connections do not show that a target is fine, because a stateful firewall lets them continue after an allowlist has changed.
//
// A partner that is down looks the same as one that blocks the VIP, and so does a fault behind the gateways' router. Another
// gateway would do no better, so a failing target causes no failover.
//
// Standbys learn the targets from the replicated connections, and which of them are failing from the holder's gossip (package
// news). A new holder continues with both.
package partners
