// Package partners finds the partners that have stopped answering a route's new TCP connections, as after the VIP was
// taken off an allowlist. It reads conntrack's events, and adds no rule and no packet.
//
// A target is an address and a port. Its silence counts only if it has answered the route before. A port scan tries
// targets that never answered, and an idle route tries none. Open connections prove nothing, because a stateful
// firewall keeps them. A partner that is down looks the same, and so does a fault behind the gateways' router. The
// verdict therefore moves no VIP.
//
// Standbys learn the targets from replication, and the verdicts from the holder's news. A new holder continues with
// both.
package partners
